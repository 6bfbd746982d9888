//! Retention and the health issue of a full log directory.

use super::tiered::run_jobs;
use super::{Fixture, SEGMENT, formatted_disk};
use crate::log::DirectoryWork;

#[test]
fn the_check_of_a_full_disk_frees_only_what_the_settings_release() {
    for (retention_ms, is_suspended, advice) in [
        ("1000", false, "orders (1 KiB). Retention frees 1 KiB"),
        (
            "9000",
            false,
            "can free nothing. `ottla config set topic orders retention.ms=3999` deletes at least 1 KiB",
        ),
        (
            "1000",
            true,
            "orders (1 KiB, retention suspended). The current settings can free nothing",
        ),
        (
            "9000000000001000",
            false,
            "may be deleted: orders (1 KiB; set retention.ms=1000). The largest topics there",
        ),
    ] {
        let disk = formatted_disk();
        let fixture = Fixture::start(&disk, &[("log.retention.ms", retention_ms)]);
        fixture.logs.retention.hold_while(move |_| is_suspended);
        fixture.append();
        fixture.deps.runtime.advance(4000);
        let ctx = &fixture.logs.ctx;
        ctx.health.on_disk_full(&fixture.partition.directory(), "no space", ctx.runtime.now());
        fixture.logs.run_all(DirectoryWork::DiskUsage);
        let issues = format!("{:?}", ctx.health.all());
        assert!(issues.contains(advice), "{issues}");
        run_jobs(&fixture);
        let is_freed = disk.get(SEGMENT).or(disk.get(format!("{SEGMENT}.deleted"))).is_none();
        assert_eq!(is_freed, advice.contains("Retention frees"), "{advice}");
    }
}
