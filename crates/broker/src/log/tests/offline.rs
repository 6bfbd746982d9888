//! A replica never starts empty while an offline directory may hold its records.

use std::path::Path;

use ottla_fixtures::fake::{DIR, DIR_ID, TOPIC_ID, only};
use ottla_protocol::Uuid;
use ottla_storage::Disk;
use ottla_storage::dirs::PartitionMetadata;
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

use super::tiered::{MORE, SETTINGS, formatted_disk, tiered_image};
use super::{LOG_DIR, open_manager};

/// Fails the second directory during startup. Returns whether the first one then gets the replica's log.
fn creates_log(disk: &MemDisk, assigned: Uuid) -> bool {
    let image = tiered_image(assigned);
    // With a third directory in its settings, the node survives the failure of both.
    let settings = [("log.dirs", "/third,/data,/more"), SETTINGS[1]];
    let (_, _, logs) = open_manager(disk, &settings, &image, &[DIR, MORE]);
    let task = only(logs.prepare(&image));
    logs.ctx.directories[1].take_offline("the disk failed");
    logs.open_log(&image, &task);
    disk.exists(Path::new(LOG_DIR)).unwrap()
}

#[test]
fn a_replica_without_a_recorded_directory_waits_for_the_offline_one() {
    use ottla_metadata::placement::{MIGRATING_DIRECTORY, UNASSIGNED_DIRECTORY};
    assert!(creates_log(&formatted_disk(), UNASSIGNED_DIRECTORY));
    assert!(!creates_log(&formatted_disk(), MIGRATING_DIRECTORY));
}

#[test]
fn no_empty_log_replaces_a_future_log_whose_promotion_fails() {
    let disk = formatted_disk();
    let future = format!("{LOG_DIR}.{:032}-future", 1);
    for dir in [Path::new(&future), Path::new("/more/orders-0")] {
        disk.create_dir_all(dir).unwrap();
        PartitionMetadata { topic_id: TOPIC_ID }.write_unsynced(&disk, dir).unwrap();
    }
    disk.fail(Fault::on(OpKind::Rename).error(Errno::TooManyOpenFiles));
    assert!(!creates_log(&disk, DIR_ID));
}
