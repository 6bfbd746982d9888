//! The resource usage of a process, as both the node report and the API carry it.

use serde::{Deserialize, Serialize};

/// The resource usage of a node's process.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    /// The CPU time since the process started.
    pub cpu_seconds: f64,
    /// The resident set size.
    pub resident_bytes: u64,
    /// The size of the virtual address space.
    pub virtual_bytes: u64,
    /// The number of threads.
    pub threads: u64,
    /// The number of open file descriptors.
    pub descriptors: u64,
    /// The start time of the process, in milliseconds since the Unix epoch.
    pub started: i64,
}
