//! Runs a node as a process: signals, readiness notifications and the exit.

mod parent;
mod ready_line;
pub(crate) mod run;
pub(crate) mod signals;
pub(crate) mod systemd;
mod temporary_dir;
