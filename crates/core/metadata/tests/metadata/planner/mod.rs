//! Reassignment plans.

mod support;

mod examples;
mod properties;
