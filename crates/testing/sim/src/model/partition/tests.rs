//! Each exception of the model accepts its own case, and rejects the nearest other one.

use ottla_protocol::Uuid;

use super::*;

const ID: PartitionId = (Uuid::ZERO, 0);

/// The first id after `after` with this key that is, or is not, a tombstone.
fn id_after(after: RecordId, key: u64, is_tombstone: bool) -> RecordId {
    let is_match =
        |id: &RecordId| records::key(*id) == key && records::is_tombstone(*id) == is_tombstone;
    (after + 1..).find(is_match).unwrap()
}

/// A replicated partition that has acknowledged these records from offset 0 on.
fn acknowledged(ids: &[RecordId]) -> Partition {
    let mut partition = Partition::default();
    partition.acknowledged(0, ids, 0).unwrap();
    partition
}

/// The audit of a log that holds `records` and ends at `end`.
fn audit(records: &[(i64, RecordId)], end: i64) -> Audit {
    Audit {
        log_start: 0,
        high_watermark: end,
        records: records.iter().map(|&(offset, id)| (offset, Entry::Record(id))).collect(),
        survival: Survival::All,
        had_disk_fault: true,
        partition_id: ID,
        retention: false,
    }
}

fn passes(mut partition: Partition, audit: &Audit) -> bool {
    partition.audited(audit, &[Sent::plain(ID, None); 2000]).is_ok()
}

/// A compacted partition with a value and its tombstone, and their ids.
fn deleted_key(is_expired: bool) -> (Partition, [RecordId; 2]) {
    let value = id_after(0, 0, false);
    let ids = [value, id_after(value, 0, true)];
    let mut tombstones = Tombstones::new(false);
    assert!(ids.iter().all(|id| tombstones.admit(*id)));
    tombstones.expired_below = ids[1] + u64::from(is_expired);
    let cleanup = CleanupPolicy::Compact;
    (Partition { cleanup, tombstones: Some(tombstones), ..acknowledged(&ids) }, ids)
}

#[test]
fn only_a_record_whose_last_copy_was_destroyed_may_be_lost() {
    for (destroyed, is_excused) in [((1, 11), true), ((2, 12), false)] {
        let partition = Partition { destroyed: [destroyed].into(), ..acknowledged(&[10, 11]) };
        assert_eq!(passes(partition, &audit(&[(0, 10)], 1)), is_excused, "{destroyed:?}");
    }
}

#[test]
fn a_compacted_record_may_be_lost_only_with_the_one_that_replaced_it() {
    let first = id_after(0, 0, false);
    for (key, is_excused) in [(0, true), (1, false)] {
        let second = id_after(first, key, false);
        let (cleanup, destroyed) = (CleanupPolicy::Compact, [(1, second)].into());
        let partition = Partition { cleanup, destroyed, ..acknowledged(&[first, second]) };
        assert_eq!(passes(partition, &audit(&[], 1)), is_excused, "key {key}");
    }
}

#[test]
fn an_offset_may_get_another_record_only_after_an_unclean_election() {
    for had_unclean_election in [true, false] {
        let mut partition = Partition { had_unclean_election, ..acknowledged(&[10]) };
        assert_eq!(partition.acknowledged(0, &[11], 0).is_ok(), had_unclean_election);
    }
}

#[test]
fn only_a_deleted_offset_may_be_reused_and_only_after_damage_to_a_disk() {
    for (has_damaged_replica, offset, is_excused) in
        [(true, 0, true), (true, 1, false), (false, 0, false)]
    {
        let mut partition =
            Partition { has_damaged_replica, delete_requested: 1, ..acknowledged(&[10, 11]) };
        let result = partition.acknowledged(offset, &[12], 0);
        assert_eq!(result.is_ok(), is_excused, "{has_damaged_replica}, offset {offset}");
    }
}

#[test]
fn a_retry_may_duplicate_only_a_deleted_record_and_only_in_a_cluster() {
    for (durability, id, is_excused) in [
        (Durability::Replicated, 10, true),
        (Durability::Replicated, 11, false),
        (Durability::Synced, 10, false),
    ] {
        let mut partition =
            Partition { durability, delete_requested: 1, ..acknowledged(&[10, 11]) };
        assert_eq!(partition.acknowledged(2, &[id], 0).is_ok(), is_excused, "{durability:?}, {id}");
    }
}

#[test]
fn the_loss_of_producer_snapshots_excuses_a_duplicate_but_no_loss() {
    let partition = |has_lost_producers| Partition { has_lost_producers, ..acknowledged(&[10]) };
    let duplicate = audit(&[(0, 10), (1, 10)], 2);
    assert!(passes(partition(true), &duplicate));
    assert!(!passes(partition(false), &duplicate));
    assert!(!passes(partition(true), &audit(&[], 0)));
}

#[test]
fn a_partition_must_know_its_producers_unless_it_may_have_lost_their_batches() {
    let intact = || acknowledged(&[10]);
    assert!(intact().is_complete());
    assert!(Partition { has_damaged_replica: true, ..intact() }.is_complete());
    let trimmed = Partition { delete_requested: 1, ..intact() };
    assert!(!trimmed.is_complete() && trimmed.keeps_batches_from(1));
    assert!(!Partition { destroyed: [(0, 10)].into(), ..intact() }.is_complete());
    assert!(!Partition { durability: Durability::Unsynced, ..intact() }.is_complete());
}

#[test]
fn a_single_node_may_lose_only_unsynced_records_and_only_with_its_power() {
    for (durability, survival, is_excused) in [
        (Durability::Unsynced, Survival::Synced, true),
        (Durability::Unsynced, Survival::All, false),
        (Durability::Synced, Survival::Synced, false),
    ] {
        let mut partition = Partition { durability, ..Partition::default() };
        partition.acknowledged(0, &[10], 0).unwrap();
        let audit = Audit { survival, ..audit(&[], 0) };
        assert_eq!(passes(partition, &audit), is_excused, "{durability:?}, {survival:?}");
    }
}

#[test]
fn deleted_records_may_reappear_only_after_a_disk_fault() {
    for had_disk_fault in [true, false] {
        let partition = Partition { delete_requested: 1, deleted: 1, ..acknowledged(&[10]) };
        assert_eq!(
            passes(partition, &Audit { had_disk_fault, ..audit(&[(0, 10)], 1) }),
            had_disk_fault
        );
    }
}

#[test]
fn a_tombstone_may_disappear_only_after_its_retention() {
    for is_expired in [true, false] {
        assert_eq!(passes(deleted_key(is_expired).0, &audit(&[], 2)), is_expired);
    }
}

#[test]
fn a_key_may_outlive_its_tombstone_only_if_a_replica_may_have_missed_that() {
    for has_lost_delete in [true, false] {
        let (partition, [value, _]) = deleted_key(true);
        let partition = Partition { has_lost_delete, ..partition };
        assert_eq!(passes(partition, &audit(&[(0, value)], 2)), has_lost_delete);
    }
}

#[test]
fn only_a_record_below_a_requested_trim_may_be_missing_from_its_transaction() {
    let partition = Partition { delete_requested: 1, ..acknowledged(&[10, 11]) };
    assert!(partition.may_be_trimmed(10));
    assert!(!partition.may_be_trimmed(11));
    assert!(!acknowledged(&[]).may_be_trimmed(10));
}
