//! The connection to a schema registry, and the encoding of records with its schemas.

pub(crate) mod connection;
pub(crate) mod file;
mod identity;
pub(crate) mod plain;
pub(crate) mod records;
mod sources;
mod unframed;
