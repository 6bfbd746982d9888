use super::evidence::{Commits, Lagging, NextRecord};
use super::rules::Diagnosis;
use super::*;
use crate::admin::groups::{CommittedOffset, GroupMember};
use ottla_protocol::private_tags::{QueueStatus, WaitingRecords};

const END: i64 = 10_000;

/// The scenario of a partition whose end offset is [`END`].
#[derive(Debug, Clone, Copy)]
enum Story {
    KeepsUp,
    /// The consumer keeps up with records that have old timestamps.
    Replays,
    Poisoned,
    TooSlow,
    CatchesUp,
    OpenTransaction,
    ShortTransaction,
    /// A marker lies between the committed offset and an open transaction.
    MarkerBeforeTransaction,
    OnlyMarkers,
    NeverCommitted,
    Unsubscribed,
    /// The coordinator reports no history.
    BehindOnKafka,
}

fn causes(stories: &[Story], observed: &Observed) -> Vec<LagCause> {
    let member = |index: usize| GroupMember {
        id: index.to_string(),
        instance: None,
        client_id: format!("client-{index}"),
        host: "/10.0.0.1".to_owned(),
        partitions: vec![TopicPartition::new("t", index as i32)],
        target: None,
        epoch: None,
    };
    let row = |(index, story): (usize, &Story)| {
        let lag = if matches!(story, Story::KeepsUp | Story::Replays) { 500 } else { 9000 };
        let committed =
            CommittedOffset { offset: END - lag, leader_epoch: None, metadata: String::new() };
        PartitionLag {
            partition: TopicPartition::new("t", index as i32),
            committed: (!matches!(story, Story::NeverCommitted)).then_some(committed),
            end: Some(END),
            member: (!matches!(story, Story::Unsubscribed)).then(|| member(index)),
            told_lag: Some(lag),
        }
    };
    let rows: Vec<_> = stories.iter().enumerate().map(row).collect();
    let lagging: Vec<_> =
        rows.iter().zip(stories).map(|(row, story)| evidence(row, *story)).collect();
    let group = Group {
        id: "g".to_owned(),
        state: "Stable".to_owned(),
        kind: "classic",
        assignor: String::new(),
        coordinator: 1,
        epochs: None,
        members: (0..stories.len()).map(member).collect(),
    };
    Diagnosis { group: &group, observed, lagging: &lagging, has_rows: true }.causes()
}

/// Producers write 100 records per second.
fn evidence(row: &PartitionLag, story: Story) -> Lagging<'_> {
    let commits = |age_ms, rate| Some(Commits { age_ms, rate });
    let base = Lagging {
        last_stable_offset: Some(END),
        recent_start: Some(END - 3000),
        ..Lagging::new(row)
    };
    match story {
        Story::KeepsUp => Lagging { commits: commits(5000, 100.0), ..base },
        Story::Replays => {
            Lagging { commits: commits(5000, 100.0), recent_start: Some(END), ..base }
        }
        Story::Poisoned => {
            Lagging { commits: commits(90_000, 100.0), next: NextRecord::Overdue(1000), ..base }
        }
        Story::TooSlow => Lagging { commits: commits(2000, 20.0), ..base },
        Story::CatchesUp => Lagging { commits: commits(2000, 200.0), ..base },
        Story::OpenTransaction => Lagging { last_stable_offset: Some(1000), ..base },
        Story::ShortTransaction => {
            Lagging { last_stable_offset: Some(1000), recent_start: Some(0), ..base }
        }
        Story::MarkerBeforeTransaction => {
            Lagging { last_stable_offset: Some(1001), ..evidence(row, Story::OnlyMarkers) }
        }
        Story::OnlyMarkers => {
            Lagging { commits: commits(90_000, 1.0), next: NextRecord::Absent, ..base }
        }
        Story::NeverCommitted | Story::Unsubscribed | Story::BehindOnKafka => base,
    }
}

fn names(stories: &[Story], observed: &Observed) -> Vec<&'static str> {
    causes(stories, observed).iter().map(|cause| cause.name).collect()
}

#[test]
fn each_partition_has_its_own_cause_and_none_hides_another() {
    let all = [
        (Story::KeepsUp, None),
        (Story::Replays, None),
        (Story::ShortTransaction, None),
        (Story::OnlyMarkers, None),
        (Story::Poisoned, Some("member")),
        (Story::OpenTransaction, Some("transaction")),
        (Story::MarkerBeforeTransaction, Some("transaction")),
        (Story::NeverCommitted, Some("uncommitted")),
        (Story::Unsubscribed, Some("unassigned")),
        (Story::TooSlow, Some("pace")),
        (Story::CatchesUp, Some("backlog")),
        (Story::BehindOnKafka, Some("unknown")),
    ];
    for (story, want) in all {
        assert_eq!(names(&[story], &Observed::default()), Vec::from_iter(want), "{story:?}");
    }
    let want: Vec<_> = all.iter().filter_map(|(_, name)| *name).collect();
    assert_eq!(names(&all.map(|(story, _)| story), &Observed::default()), want);
}

#[test]
fn the_advice_fits_the_assignment_and_the_quota() {
    let stories = [Story::KeepsUp, Story::TooSlow];
    let [member, pace] = &causes(&stories, &Observed::default())[..] else { panic!() };
    assert!(member.message.starts_with("member \"client-1\" at 10.0.0.1 is slower"), "{member:?}");
    assert!(pace.message.contains("20.0 records/s, and producers write 100.0"), "{pace:?}");
    assert!(pace.message.contains("more consumers cannot help"), "{pace:?}");
    let observed = Observed {
        throttled: ["1".to_owned()].into(),
        epoch_changes: (7, 300),
        ..Observed::default()
    };
    assert_eq!(names(&stories, &observed), ["throttle", "rebalance", "member", "pace"]);
    assert!(causes(&stories, &observed)[3].message.ends_with("raise the quota"));
}

#[test]
fn past_rebalances_are_no_cause_while_the_group_keeps_up() {
    let observed = Observed { epoch_changes: (7, 300), ..Observed::default() };
    assert_eq!(names(&[Story::KeepsUp], &observed), [""; 0]);
}

#[test]
fn many_stuck_partitions_take_few_lines() {
    let found = causes(&[Story::Poisoned; 50], &Observed::default());
    assert_eq!(found.len(), 4);
    assert!(found[3].message.ends_with("t-3 and 46 more partitions"), "{found:?}");
}

/// The causes for a share partition that starts at offset 1000, and whose recent records begin at 7000.
fn share_causes(
    deliveries: QueueStatus,
    waiting: WaitingRecords,
    stable: i64,
) -> Vec<&'static str> {
    let partition = TopicPartition::new("t", 0);
    let member = GroupMember {
        id: "m".to_owned(),
        instance: None,
        client_id: String::new(),
        host: String::new(),
        partitions: vec![partition.clone()],
        target: None,
        epoch: None,
    };
    let committed = CommittedOffset { offset: 1000, leader_epoch: None, metadata: String::new() };
    let row = PartitionLag {
        partition: partition.clone(),
        committed: Some(committed),
        end: Some(END),
        member: Some(member.clone()),
        told_lag: Some(1629),
    };
    let lagging = [Lagging {
        last_stable_offset: Some(stable),
        recent_start: Some(7000),
        deliveries: Some(deliveries),
        ..Lagging::new(&row)
    }];
    let group = Group {
        id: "g".to_owned(),
        state: "Stable".to_owned(),
        kind: "share",
        assignor: String::new(),
        coordinator: 1,
        epochs: None,
        members: vec![member],
    };
    let observed = Observed { waiting: [(partition, waiting)].into(), ..Observed::default() };
    let diagnosis =
        Diagnosis { group: &group, observed: &observed, lagging: &lagging, has_rows: true };
    diagnosis.causes().iter().map(|cause| cause.name).collect()
}

#[test]
fn a_share_partition_is_judged_by_its_undelivered_records() {
    let at = |offset| QueueStatus { undelivered_start: Some(offset), ..QueueStatus::default() };
    let expired = |ms| QueueStatus { expired_locks: 9, last_expiry_ms: Some(ms), ..at(2000) };
    let none = WaitingRecords::default();
    let one = WaitingRecords { count: 1, ..none };
    for (deliveries, waiting, stable, want) in [
        (at(9000), one, END, &["backoff"][..]),
        (at(2000), one, END, &["backoff", "unknown"]),
        (at(2000), WaitingRecords { holds_window: true, ..one }, END, &["backoff"]),
        (at(2000), one, 2000, &["backoff", "transaction"]),
        (expired(1000), none, END, &["locks"]),
        (expired(3_600_000), none, END, &["unknown"]),
        (QueueStatus { unwritten_dead_letters: 2000, ..at(3000) }, none, END, &["dead-letters"]),
    ] {
        assert_eq!(share_causes(deliveries, waiting, stable), want, "{deliveries:?} {waiting:?}");
    }
}
