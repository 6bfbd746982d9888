//! An Ottla broker or cluster inside your process, for tests of Kafka applications.
