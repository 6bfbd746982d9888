//! Avro, Protobuf and JSON Schema, for the schema registry, the console and the CLI.
//!
//! - [`Schema`] parses, prints and compares schemas as Confluent's registry does. It does no I/O.
//! - [`records`] decodes and encodes keys and values with the schemas of a registry.
//! - [`subject`] interprets the names of subjects.
//! - [`acl_check`] validates new ACLs, whose topic names may also name subjects.
//!
//! This crate is internal to Ottla, and its interface may change in any release.

pub mod acl_check;
mod avro;
mod budget;
mod json;
mod json_schema;
pub mod json_size;
mod protobuf;
pub mod records;
pub mod samples;
mod schema;
pub mod subject;
#[cfg(test)]
mod tests;
mod verdict;

pub use budget::{Error, IsLate, Violations};
pub use schema::{Form, Format, Origin, Policy, Schema, Sources};
pub use verdict::Incompatibility;
