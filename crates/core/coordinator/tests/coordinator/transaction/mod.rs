//! Tests of the transaction coordinator.

mod data;
mod log;
mod scripts;
mod simulation;
mod states;
