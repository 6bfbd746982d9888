"""The parts of the `mirror` benchmark."""
