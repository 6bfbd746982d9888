//! Followers whose log does not continue in their leader's, and responses that must not be appended.

use super::*;

fn out_of_range(partition_index: i32) -> PartitionData {
    let error_code = ErrorCode::OffsetOutOfRange.code();
    PartitionData { partition_index, error_code, ..Default::default() }
}

fn with_batch(batch: Vec<u8>) -> PartitionData {
    PartitionData { records: Some(Records::Bytes(batch.into())), ..Default::default() }
}

impl Follower {
    /// Responds to the requests for the latest and the earliest offsets. Returns the resulting jobs.
    fn list_range(&mut self, range: impl Fn(i32) -> [i64; 2]) -> Vec<ReplicationJob> {
        let mut sent = self.deps.runtime.take_requests();
        if sent.len() > 1 {
            self.in_flight.insert(0, sent.pop().unwrap());
        }
        for bound in [1, 0] {
            let request = only(sent);
            let topic = only(request.decode::<ListOffsetsRequest>().topics);
            let listed = |partition_index| ListOffsetsPartitionResponse {
                partition_index,
                offset: range(partition_index)[bound],
                ..Default::default()
            };
            let partitions =
                topic.partitions.iter().rev().map(|p| listed(p.partition_index)).collect();
            let topics = vec![ListOffsetsTopicResponse {
                name: topic.name,
                partitions,
                ..Default::default()
            }];
            let response = ListOffsetsResponse { topics, ..Default::default() };
            request.respond::<ListOffsetsRequest, _>(&*self.manager, &response);
            sent = self.deps.runtime.take_requests();
        }
        self.deps.runtime.take_jobs()
    }
}

#[test]
fn the_ranges_of_all_partitions_of_a_response_take_two_requests() {
    let mut follower = Follower::new(50, &[]);
    follower.start();
    follower.respond(0, (1..50).map(out_of_range).collect());
    let jobs = follower.list_range(|index| [index.into(), 100]);
    assert!(follower.request(0).max_wait_ms < 10, "the leader's log start offset may rise again");
    jobs.into_iter().for_each(|job| follower.run(job));
    follower.respond(0, Vec::new());
    assert_eq!(follower.listed(0), Vec::from_iter((1..50).map(|index| (index, index.into()))));
}

#[test]
fn a_partition_is_not_fetched_before_its_late_offset_reset() {
    let mut follower = Follower::new(2, &[]);
    follower.start();
    follower.respond(0, vec![out_of_range(0)]);
    let late = only(follower.list_range(|_| [5, 9]));
    follower.pass(60_000);
    follower.respond(0, Vec::new());
    assert_eq!(follower.listed(0), []);
    follower.run(late);
    follower.respond(0, Vec::new());
    assert_eq!(follower.listed(0), [(0, 5)]);
}

#[test]
fn a_follower_keeps_its_log_if_the_leader_has_passed_it_since_the_offset_was_out_of_range() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    follower.respond(0, vec![follower.record(0, 10)]);
    follower.respond(0, vec![out_of_range(0)]);
    let job = only(follower.list_range(|_| [0, 9]));
    follower.run(job);
    let offsets = follower.partition(0).with_replica(|_, offsets| offsets).unwrap();
    assert_eq!((offsets.log_start, offsets.log_end), (Offset(0), Offset(1)));
}

#[test]
fn a_follower_without_leader_epochs_truncates_to_its_high_watermark_for_a_new_leader() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    for offset in 0..3 {
        let batch = follower.deps.batch(Offset(offset), LeaderEpoch::NONE);
        let jobs =
            follower.respond(0, vec![PartitionData { high_watermark: 1, ..with_batch(batch) }]);
        assert!(jobs.is_empty(), "these records are the current leader's");
    }
    follower.run(ReplicationJob::Flush(follower.partition(0)));
    follower.deps.runtime.take_requests();
    follower.deps.publish(image(topic("orders", &[3, LOCAL], 1)), &follower.partition(0));
    follower.manager.on_topics_changed(&follower.deps.cache.image(), &[TOPIC_ID].into());
    for is_full in [true, false] {
        assert!(follower.channels().is_empty(), "a fetch would acknowledge unverified records");
        follower.logs.is_full.store(is_full, Ordering::Relaxed);
        follower.run(only(follower.deps.runtime.take_jobs()));
        follower.pass(1000);
    }
    assert_eq!(follower.listed(0), [(0, 1)]);
}

#[test]
fn a_diverging_response_does_not_advance_the_high_watermark() {
    let mut follower = Follower::new(1, &[]);
    follower.start();
    (0..2).for_each(|_| drop(follower.respond(0, vec![follower.record(0, 10)])));
    let diverging_epoch = EpochEndOffset { epoch: 0, end_offset: 1, ..Default::default() };
    let response = PartitionData { diverging_epoch, high_watermark: 9, ..Default::default() };
    let job = only(follower.respond(0, vec![response]));
    follower.run(job);
    assert_eq!(follower.partition(0).high_watermark(), Offset(0));
}

#[test]
fn a_corrupt_batch_or_one_of_a_later_epoch_is_fetched_again_and_delays_no_other_partition() {
    for (epoch, flipped_bits) in [(0, 1), (1, 0)] {
        let mut follower = Follower::new(2, &[]);
        follower.start();
        let mut batch = follower.deps.batch(Offset(0), LeaderEpoch(epoch));
        *batch.last_mut().unwrap() ^= flipped_bits;
        follower.respond(0, vec![with_batch(batch), follower.record(1, 10)]);
        assert_eq!(follower.listed(0), [(1, 1)], "epoch {epoch}");
        follower.pass(1000);
        follower.respond(0, Vec::new());
        assert_eq!(follower.listed(0), [(0, 0)], "epoch {epoch}");
    }
}
