//! CPU time of processes.

use crate::client::BenchError;

/// User and system time of the processes so far, in seconds.
pub(crate) fn cpu_seconds(pids: &[u32]) -> Result<f64, BenchError> {
    let of = |&pid: &u32| {
        ottla_platform::cpu_seconds_of(pid).map_err(|error| BenchError::Process { pid, error })
    };
    pids.iter().map(of).try_fold(0.0, |sum, seconds| Ok(sum + seconds?))
}
