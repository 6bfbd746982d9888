//! Avro, Protobuf and JSON Schema, for the schema registry, the console and the CLI.
//!
//! - [`Schema`] parses, prints and compares schemas as Confluent's registry does. It does no I/O.
//! - [`records`] decodes and encodes keys and values with the schemas of a registry.
//! - [`subject`] interprets the names of subjects.
//! - [`acl_check`] validates new ACLs, whose topic names may also name subjects.
//!
//! This crate is internal to Ottla, and its interface may change in any release.

#[doc(hidden)]
pub mod acl_check;
mod avro;
mod budget;
mod json;
mod json_schema;
#[doc(hidden)]
pub mod json_size;
mod protobuf;
#[doc(hidden)]
pub mod records;
#[doc(hidden)]
pub mod samples;
mod schema;
#[doc(hidden)]
pub mod subject;
#[cfg(test)]
mod tests;
mod verdict;

#[doc(hidden)]
pub use budget::{Error, IsLate, Violations};
#[doc(hidden)]
pub use schema::{Form, Format, Origin, Policy, Schema, Sources};
#[doc(hidden)]
pub use verdict::Incompatibility;
