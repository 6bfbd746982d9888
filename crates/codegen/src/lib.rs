//! The generator of the wire messages: schema text in, Rust text out.
//!
//! The build script of `ottla-protocol` calls it. It emits straight-line code per
//! struct (no generics, no closures) over the few shared functions of that crate's `codec`, so that 286
//! messages stay cheap to compile, and one fragment per concern so that each is included where it
//! belongs.
#![allow(clippy::indexing_slicing, reason = "a wrong index stops the build, never a broker")]

#[doc(hidden)]
pub mod emit;
#[doc(hidden)]
pub mod enums;
#[doc(hidden)]
pub mod names;
#[doc(hidden)]
pub mod schema;
