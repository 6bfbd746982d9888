//! A replica never starts empty while an offline directory may hold its records.

use std::path::Path;

use ottla_fixtures::fake::{DIR, DIR_ID, TOPIC_ID, only};
use ottla_protocol::Uuid;
use ottla_storage::Disk;
use ottla_storage::dirs::PartitionMetadata;
use ottla_testkit::{Errno, Fault, MemDisk, OpKind};

use super::tiered::{MORE, MORE_ID, SETTINGS, formatted_disk, run_jobs, start, tiered_image};
use super::{Fixture, LOG_DIR, open_manager};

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

/// A move from the second directory to the first that waits for the controller.
fn with_complete_copy() -> (MemDisk, Fixture) {
    let disk = formatted_disk();
    let fixture = start(&disk, MORE_ID);
    fixture.append();
    fixture.logs.moves.move_replica(&fixture.partition, &fixture.logs.ctx.directories[0]);
    run_jobs(&fixture);
    (disk, fixture)
}

#[test]
fn a_future_log_outlives_its_failed_source() {
    let (disk, fixture) = with_complete_copy();
    fixture.logs.ctx.directories[1].take_offline("the disk failed");
    run_jobs(&fixture);
    let (restarted, image) = (disk.crash_keep_all(), tiered_image(MORE_ID));
    let (_, _, logs) = open_manager(&restarted, &SETTINGS, &image, &[DIR, MORE]);
    logs.ctx.directories[1].take_offline("the disk failed");
    logs.open_log(&image, &only(logs.prepare(&image)));
    logs.moves.resume();
    let entries = restarted.list(Path::new(DIR)).unwrap();
    assert!(entries.iter().any(|entry| entry.name.ends_with("-stray")), "{entries:?}");

    let assigned =
        Fixture::start_in(&disk.crash_keep_all(), &[SETTINGS[1]], tiered_image(DIR_ID), &[DIR]);
    assert_eq!(assigned.partition.log_end_offset().0, 1);
}

#[test]
fn a_future_log_is_durable_before_it_is_assigned() {
    let (disk, _fixture) = with_complete_copy();
    let restarted =
        Fixture::start_in(&disk.crash_drop_all(), &[SETTINGS[1]], tiered_image(DIR_ID), &[DIR]);
    assert_eq!(restarted.partition.log_end_offset().0, 1);
}
