//! Finds the memory that this process may use.

use ottla_broker::MemoryPlan;
use rustix::process::{Resource, getrlimit};

/// The machine's RAM if the system does not report it.
const ASSUMED_MEMORY_BYTES: u64 = 1 << 30;

/// The lowest memory limit of this process's cgroup and its ancestors, in bytes.
#[must_use]
pub fn cgroup_memory_limit() -> Option<u64> {
    ottla_platform::cgroup_memory_limit()
}

/// The memory budgets.
pub(crate) fn plan() -> MemoryPlan {
    MemoryPlan::new(usable_bytes())
}

/// The lowest of the cgroup limit, the resource limits and the machine's RAM.
pub(crate) fn usable_bytes() -> u64 {
    let machine = ottla_platform::physical_memory_bytes().unwrap_or(ASSUMED_MEMORY_BYTES);
    let limits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    limits.into_iter().flatten().chain(cgroup_memory_limit()).fold(machine, u64::min)
}
