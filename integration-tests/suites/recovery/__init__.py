"""Recovery of a quorum, and restores and takeovers from remote storage."""
