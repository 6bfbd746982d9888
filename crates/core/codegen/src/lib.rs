//! The generator of the wire messages: schema text in, Rust text out.
//!
//! The build script of `ottla-protocol` calls it. It emits straight-line code per
//! struct (no generics, no closures) over the few shared functions of that crate's `codec`, so that 286
//! messages stay cheap to compile, and one fragment per concern so that each is included where it
//! belongs.
#![allow(missing_docs, reason = "the fields mirror the schema syntax")]
#![allow(clippy::indexing_slicing, reason = "a wrong index stops the build, never a broker")]

pub mod emit;
pub mod enums;
pub mod names;
pub mod schema;
