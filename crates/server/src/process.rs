//! The operating system's view of this process: limits, signals and systemd.

pub(crate) mod descriptors;
pub(crate) mod memory;
mod parent;
mod ready_line;
pub(crate) mod run;
pub(crate) mod signals;
pub(crate) mod systemd;
mod temporary_dir;
