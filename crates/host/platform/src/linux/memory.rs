//! The memory of the machine and of this process's cgroup.

use std::path::Path;

use crate::Memory;

/// The machine's physical memory.
#[must_use]
pub fn physical_memory_bytes() -> Option<u64> {
    let machine = rustix::system::sysinfo();
    #[allow(clippy::useless_conversion, reason = "the field has 32 bits on some targets")]
    Some(u64::from(machine.totalram).saturating_mul(machine.mem_unit.into()))
}

/// The machine's total and available memory.
#[must_use]
pub fn memory() -> Option<Memory> {
    let [total_bytes, available_bytes] = meminfo(["MemTotal:", "MemAvailable:"]);
    Some(Memory { total_bytes: total_bytes?, available_bytes: available_bytes? })
}

/// The bytes in the machine's page cache that have not reached a disk yet.
#[must_use]
pub fn dirty_bytes() -> Option<u64> {
    let [dirty, writeback] = meminfo(["Dirty:", "Writeback:"]);
    Some(dirty?.saturating_add(writeback?))
}

/// The lowest memory limit of this process's cgroup and its ancestors, in bytes.
#[must_use]
pub fn cgroup_memory_limit() -> Option<u64> {
    cgroup_limit(|path| std::fs::read_to_string(path).ok())
}

/// Values from `/proc/meminfo`, in bytes.
fn meminfo<const N: usize>(names: [&str; N]) -> [Option<u64>; N] {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    names.map(|name| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.split_whitespace().next()?.parse::<u64>().ok()?.saturating_mul(1024))
    })
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors. Reading the ancestors also
/// covers containers, where the mount point is the container's own cgroup and the full path may not exist.
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let files = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            list if list.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let ancestors = Path::new(group.trim_start_matches('/')).ancestors();
        Some(ancestors.map(move |group| Path::new(root).join(group).join(file)))
    });
    let limits = files.flatten().filter_map(|file| read(&file)?.trim().parse::<u64>().ok());
    // cgroup v1 reports an absent limit as a number near `i64::MAX`.
    limits.filter(|limit| *limit < 1 << 62).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_group_and_its_ancestors_counts() {
        let files = [
            ("/sys/fs/cgroup/system.slice/ottla.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "700\n"),
            ("/sys/fs/cgroup/small/memory.max", "500\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/sys/fs/cgroup/memory/docker/memory.limit_in_bytes", "300\n"),
        ];
        for (groups, want) in [
            ("0::/system.slice/ottla.service\n", Some(700)),
            ("0::/small\n", Some(500)),
            ("0::/\n", None),
            ("5:cpu:/small\n4:memory:/docker/hidden\n0::/\n", Some(300)),
            ("4:memory:/\n", None),
        ] {
            let read = |path: &Path| {
                let all = files.iter().copied().chain([("/proc/self/cgroup", groups)]);
                all.into_iter()
                    .find(|(name, _)| Path::new(name) == path)
                    .map(|(_, text)| text.to_owned())
            };
            assert_eq!(cgroup_limit(read), want, "{groups}");
        }
    }
}
