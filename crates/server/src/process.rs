//! The operating system's view of this process: limits, resource usage, signals and systemd.

pub(crate) mod descriptors;
pub(crate) mod memory;
pub(crate) mod run;
pub(crate) mod signals;
pub(crate) mod systemd;
pub(crate) mod usage;
