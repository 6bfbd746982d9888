//! The log lines about rebalances, removed members and expired offsets, for all group types.

use ottla_protocol::messages::ShareGroupHeartbeatRequest;

use super::*;
use crate::streams;

const CLIENT: &str = r#"(client "client" at 127.0.0.1)"#;

impl Group {
    fn observed() -> Self {
        let mut group = Self::new(&[(1, 4)], 0);
        group.observe();
        group
    }

    fn observe(&mut self) {
        self.node.take_lines =
            |shard| shard.take_events().iter().map(ToString::to_string).collect();
    }

    /// Asserts the new lines, which omit [`CLIENT`] and the name of the group.
    #[track_caller]
    fn expect(&mut self, group_type: &str, expected: &[&str]) {
        let prefix = format!("{group_type} group \"g\": ");
        let short = |line: String| line.replace(&prefix, "").replace(&format!(" {CLIENT}"), "");
        let lines: Vec<_> = self.node.lines.drain(..).map(short).collect();
        assert_eq!(lines, expected);
    }
}

#[test]
fn a_classic_group_reports_its_rebalances_and_the_member_that_missed_one() {
    let (mut group, x) = classic_group();
    group.observe();
    let mut y = Classic::default();
    group.classic_join(&mut y, &[]);
    let request = JoinGroupRequest { reason: Some("new consumer".into()), ..y.join(&[]) };
    group.send(GroupOperation::JoinGroup(request), 9);
    let started = format!(
        r#"classic group "g": rebalance started after generation 1: member "{}" {CLIENT} joined; the client's reason is "new consumer""#,
        y.id
    );
    assert_eq!(std::mem::take(&mut group.node.lines), [started]);
    for _ in 0..4 {
        assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress);
        group.node.advance(5_000);
    }
    y.generation = 2;
    group.classic_sync(&y, &[0]);
    let late = "it did not rejoin within the rebalance timeout of 20000 ms (max.poll.interval.ms)";
    group.expect(
        "classic",
        &[
            &format!(r#"removed member "{}": {late}"#, x.id),
            "rebalance completed: generation 2 has 1 member",
        ],
    );
    group.node.reload(false);
    group.expect("classic", &[]);
    group.node.advance(10_000);
    let silent = "it sent no heartbeat within the session timeout of 10000 ms";
    group.expect(
        "classic",
        &[
            &format!(r#"removed member "{}": {silent}"#, y.id),
            "rebalance started after generation 2: a member was removed",
            "rebalance completed: generation 3 has 0 members",
        ],
    );
}

#[test]
fn a_clients_text_is_escaped_and_truncated() {
    let (mut group, x) = classic_group();
    group.observe();
    let reason = Some(format!("a\"\n\u{1b}[2J\u{202e}{}", "x".repeat(30_000)).into());
    let members = vec![MemberIdentity { member_id: x.id, reason, ..Default::default() }];
    let request = LeaveGroupRequest { group_id: "g".into(), members, ..Default::default() };
    group.send(GroupOperation::LeaveGroup(request), 5);
    let line = &group.node.lines[0];
    assert!(
        line.contains(r#"named it; the client's reason is "a\"\n\u{1b}[2J\u{202e}xx"#),
        "{line}"
    );
    assert!(line.ends_with("x…\"") && line.len() < 500, "{line}");
}

#[test]
fn a_consumer_group_completes_a_rebalance_when_its_last_member_has_reconciled() {
    let mut group = Group::observed();
    group.heartbeat(join("a", "t1"));
    group.expect(
        "consumer",
        &[
            r#"rebalance started after epoch 1: member "a" joined"#,
            "rebalance completed: epoch 2 has 1 member",
        ],
    );
    group.heartbeat(join("b", "t1"));
    group.heartbeat(heartbeat("a", 2, None));
    group.heartbeat(heartbeat("a", 2, Some(&[0, 1])));
    group.expect("consumer", &[r#"rebalance started after epoch 2: member "b" joined"#]);
    group.heartbeat(heartbeat("b", 3, None));
    group.expect("consumer", &["rebalance completed: epoch 3 has 2 members"]);
    group.node.reload(false);
    group.heartbeat(heartbeat("b", 3, None));
    group.expect("consumer", &[]);
    group.heartbeat(heartbeat("b", -1, None));
    group.heartbeat(heartbeat("a", 3, None));
    group.node.delete_topics(image(&[(1, 5)]));
    group.heartbeat(heartbeat("a", 4, None));
    group.expect(
        "consumer",
        &[
            r#"rebalance started after epoch 3: member "b" left"#,
            "rebalance completed: epoch 4 has 1 member",
            "rebalance started after epoch 4: its topics, their partitions or its settings changed",
            "rebalance completed: epoch 5 has 1 member",
        ],
    );
}

#[test]
fn a_removal_is_reported_once_its_records_are_appended() {
    let mut group = Group::observed();
    group.heartbeat(join("a", "t1"));
    group.node.lines.clear();
    group.node.fail_next_append();
    group.node.advance(45_000);
    group.expect("consumer", &[]);
    group.node.advance(5_000);
    group.expect(
        "consumer",
        &[
            r#"removed member "a": it sent no heartbeat within the session timeout of 45000 ms"#,
            "rebalance started after epoch 2: a member was removed",
            "rebalance completed: epoch 3 has 0 members",
        ],
    );
}

#[test]
fn a_member_that_keeps_its_partitions_is_removed_with_its_rebalance_timeout() {
    let mut group = Group::observed();
    group.heartbeat(ConsumerGroupHeartbeatRequest { rebalance_timeout_ms: 700, ..join("a", "t1") });
    group.heartbeat(join("b", "t1"));
    group.heartbeat(heartbeat("a", 2, None));
    group.node.lines.clear();
    group.node.advance(700);
    group.expect(
        "consumer",
        &[
            r#"removed member "a": it did not revoke its partitions within the rebalance timeout of 700 ms (max.poll.interval.ms)"#,
            "rebalance started after epoch 3: a member was removed",
        ],
    );
}

#[test]
fn a_change_of_the_group_protocol_reports_no_removals() {
    let (mut group, _) = classic_group();
    group.observe();
    group.heartbeat(join("y", "t1"));
    group.expect("consumer", &[r#"rebalance started after epoch 1: member "y" joined"#]);
    group.heartbeat(heartbeat("y", -1, None));
    let started =
        "rebalance started after generation 2: its last member with the consumer protocol is gone";
    group.expect("classic", &[started]);
}

#[test]
fn share_and_streams_groups_report_like_consumer_groups() {
    let share = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "a".into(),
        subscribed_topic_names: Some(vec!["in".into()]),
        ..Default::default()
    };
    for (group_type, join) in [
        ("share", GroupOperation::ShareGroupHeartbeat(share.into())),
        ("streams", GroupOperation::StreamsGroupHeartbeat(streams::join("a").into())),
    ] {
        let mut group = Group::observed();
        group.node.config.streams.initial_delay.default = 0;
        group.node.reload(false);
        group.send(join, 1);
        group.node.advance(45_000);
        group.expect(
            group_type,
            &[
                r#"rebalance started after epoch 1: member "a" joined"#,
                "rebalance completed: epoch 2 has 1 member",
                r#"removed member "a": it sent no heartbeat within the session timeout of 45000 ms"#,
                "rebalance started after epoch 2: a member was removed",
                "rebalance completed: epoch 3 has 0 members",
            ],
        );
    }
}

#[test]
fn expired_offsets_are_reported_by_topic() {
    let mut group = Group::observed();
    (0..3).for_each(|partition| assert_eq!(group.commit("", -1, partition), ErrorCode::None));
    group.node.advance(8 * 24 * 3_600_000);
    let deleted = r#"deleted the committed offsets of 3 partitions of topic "t1""#;
    group.expect(
        "classic",
        &[
            &format!("{deleted}: they expired (offsets.retention.minutes)"),
            "deleted the group: it has no members and no offsets",
        ],
    );
    (0..3).for_each(|partition| assert_eq!(group.commit("", -1, partition), ErrorCode::None));
    group.node.delete_topics(image(&[]));
    group.node.advance(0);
    group.expect("classic", &[&format!("{deleted}: the topic was deleted")]);
}
