//! Reads this process's resource usage from `/proc`.

use ottla_console::Process;

/// The current resource usage. A value that cannot be read is 0.
pub(crate) fn read() -> Process {
    let page_size = rustix::param::page_size() as u64;
    let ticks = rustix::param::clock_ticks_per_second();
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The command name may contain spaces. Field 3 and the following ones come after its closing parenthesis.
    let fields: Vec<&str> =
        stat.rsplit_once(") ").map(|(_, rest)| rest.split(' ').collect()).unwrap_or_default();
    let field = |number: usize| -> u64 {
        fields.get(number - 3).and_then(|text| text.parse().ok()).unwrap_or(0)
    };
    Process {
        cpu_seconds: (field(14) + field(15)) as f64 / ticks.max(1) as f64,
        resident_bytes: field(24) * page_size,
        virtual_bytes: field(23),
        threads: field(20),
        descriptors: std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count) as u64,
        started: 0,
    }
}
