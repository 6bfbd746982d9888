//! Step-by-step tests of a single node. `tests/quorum.rs` simulates whole quorums.

use std::time::Duration;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, Timestamp};
use ottla_protocol::{ErrorCode, Uuid};

use super::*;
use crate::membership::VoterChangeError;

const ME: ReplicaKey = ReplicaKey { id: BrokerId(1), directory_id: Uuid::from_u128(7777) };

fn at(millis: u64) -> Now {
    Now { monotonic: Monotonic(millis * 1000), wall: Timestamp(1_000_000 + millis as i64) }
}

fn voters(ids: &[i32]) -> VoterSet {
    let voter = |&id: &i32| Voter {
        key: ReplicaKey { id: BrokerId(id), directory_id: ME.directory_id },
        endpoints: vec![Endpoint {
            listener: "CONTROLLER".into(),
            host: "localhost".into(),
            port: 9093,
        }],
        kraft_versions: (0, 1),
    };
    VoterSet::new(ids.iter().map(voter))
}

fn config() -> QuorumConfig {
    QuorumConfig {
        replica: ME,
        is_controller: true,
        auto_join: false,
        endpoints: Vec::new(),
        servers: Vec::new(),
        timing: Timing {
            election_timeout: Duration::from_secs(1),
            election_backoff_max: Duration::from_secs(1),
            fetch_timeout: Duration::from_secs(2),
            retry_backoff: Duration::from_millis(20),
        },
        snapshot_bytes: 1000,
        snapshot_interval: Duration::from_secs(3600),
        unflushed_bytes_max: 500,
        seed: 1,
    }
}

fn start(voters: VoterSource, epoch: i32, log_end: i64) -> Start {
    let quorum_state = QuorumState { epoch: LeaderEpoch(epoch), ..QuorumState::default() };
    let (log_end, last_epoch) = (Offset(log_end), LeaderEpoch(epoch));
    Start { quorum_state, log_end, last_epoch, voters, before: None, lost_position: None }
}

fn quorum(voters: VoterSource, epoch: i32, log_end: i64) -> Quorum {
    Quorum::new(config(), start(voters, epoch, log_end)).unwrap()
}

/// Starts a sole voter, and appends the first batch of its epoch. Returns that batch.
fn elect(quorum: &mut Quorum) -> ControlBatch {
    quorum.step(Input::Start, at(0)).unwrap();
    let batch = quorum.to_write().expect("the first batch of the epoch");
    quorum.step(Input::Written, at(0)).unwrap();
    assert_eq!(quorum.to_write(), None);
    batch
}

/// A leader of epoch 1 whose log holds the three control records of the first epoch.
fn leader() -> Quorum {
    let mut quorum = quorum(VoterSource::Bootstrap(voters(&[1])), 0, 0);
    elect(&mut quorum);
    quorum.step(Input::Flushed { end: Offset(3) }, at(1)).unwrap();
    quorum
}

fn append(records: u32, bytes: u64) -> Input {
    Input::Append(Append { records, bytes })
}

#[test]
fn the_first_epoch_of_a_dynamic_quorum_writes_the_voters() {
    let mut quorum = quorum(VoterSource::Bootstrap(voters(&[1])), 0, 0);
    let epoch = LeaderEpoch(1);
    let voted = QuorumState { epoch, leader: None, voted: Some(ME) };
    let leads = QuorumState { epoch, leader: Some(ME.id), voted: None };
    let change =
        ControlRecord::LeaderChange { leader: ME.id, voters: vec![ME], granting: vec![ME] };
    let records = vec![change, ControlRecord::KRaftVersion(1), ControlRecord::Voters(voters(&[1]))];
    let begun = quorum.step(Input::Start, at(0));
    assert_eq!(begun, Ok(vec![Action::PersistQuorumState(voted)]));
    assert_eq!(quorum.to_write(), Some(ControlBatch { base: Offset(0), epoch, records }));
    let leading = vec![
        Action::PersistQuorumState(leads),
        Action::BecameLeader { epoch },
        Action::Flush { through: Offset(3) },
    ];
    assert_eq!(quorum.step(Input::Written, at(0)), Ok(leading));
    assert_eq!(quorum.step(Input::Start, at(0)), Err(RaftError::Started));
}

#[test]
fn later_epochs_and_static_quorums_write_only_the_leader_change() {
    for source in [VoterSource::Log(voters(&[1])), VoterSource::Static(voters(&[1]))] {
        let mut quorum = quorum(source.clone(), 4, 20);
        let batch = elect(&mut quorum);
        let written = (batch.base, batch.epoch, batch.records.len());
        assert_eq!(written, (Offset(20), LeaderEpoch(5), 1), "{source:?}");
    }
}

#[test]
fn a_leader_counts_itself_only_after_the_flush() {
    let mut quorum = quorum(VoterSource::Log(voters(&[1])), 4, 20);
    elect(&mut quorum);
    assert_eq!(quorum.high_watermark(), None);
    let refused = Err(RaftError::NotLeader { node: ME.id, epoch: LeaderEpoch(5) });
    assert_eq!(quorum.step(append(1, 1), at(0)), refused, "before the epoch's start is committed");
    assert_eq!(
        quorum.step(Input::Flushed { end: Offset(20) }, at(0)),
        Ok(vec![]),
        "only old epochs"
    );
    let epoch = LeaderEpoch(5);
    let committed = vec![Action::HighWatermark(Offset(21)), Action::Activate { epoch }];
    assert_eq!(quorum.step(Input::Flushed { end: Offset(21) }, at(0)), Ok(committed));
    let written = vec![Action::Flush { through: Offset(24) }];
    assert_eq!(quorum.step(append(3, 100), at(1)), Ok(written));
    assert_eq!(quorum.high_watermark(), Some(Offset(21)));
    let committed = vec![Action::HighWatermark(Offset(24))];
    assert_eq!(quorum.step(Input::Flushed { end: Offset(24) }, at(2)), Ok(committed));
    assert_eq!(
        quorum.step(Input::Flushed { end: Offset(22) }, at(2)),
        Ok(vec![]),
        "a late completion"
    );
    let past = Err(RaftError::PastLogEnd { got: Offset(25), log_end: Offset(24) });
    assert_eq!(quorum.step(Input::Flushed { end: Offset(25) }, at(2)), past);
}

#[test]
fn unflushed_bytes_are_bounded_and_released_by_flushes() {
    let mut quorum = leader();
    assert_eq!(quorum.step(append(0, 0), at(1)), Err(RaftError::EmptyAppend));
    quorum.step(append(1, 9000), at(1)).expect("one batch is always taken");
    let full = Err(RaftError::Backlog { unflushed: 9000, limit: 500 });
    assert_eq!(quorum.step(append(1, 1), at(1)), full);
    quorum.step(Input::Flushed { end: Offset(4) }, at(2)).unwrap();
    quorum.step(append(1, 400), at(3)).unwrap();
    quorum.step(append(1, 100), at(3)).unwrap();
    assert!(quorum.step(append(1, 1), at(3)).is_err());
    quorum.step(Input::Flushed { end: Offset(5) }, at(4)).unwrap();
    quorum.step(append(1, 300), at(4)).expect("the first of the two batches is durable");
}

#[test]
fn log_growth_and_age_trigger_snapshots() {
    let mut quorum = leader();
    quorum.step(append(1, 1000), at(5)).unwrap();
    let actions = quorum.step(Input::Flushed { end: Offset(4) }, at(6)).unwrap();
    assert_eq!(
        actions,
        [Action::HighWatermark(Offset(4)), Action::TakeSnapshot { end: Offset(4) }]
    );
    assert_eq!(quorum.step(Input::Tick, at(9_999_999)), Ok(vec![]), "requested only once");
    let taken = Input::SnapshotTaken { end: Offset(4), epoch: LeaderEpoch(1) };
    assert_eq!(quorum.step(taken, at(7)), Ok(vec![Action::LogStart { start: Offset(4) }]));
    assert_eq!(quorum.next_deadline(), Monotonic::NEVER, "nothing new since");
    quorum.step(append(1, 1), at(10)).unwrap();
    assert_eq!(quorum.next_deadline(), Monotonic::NEVER, "nothing committed since");
    quorum.step(Input::Flushed { end: Offset(5) }, at(11)).unwrap();
    assert_eq!(quorum.next_deadline(), Monotonic(3_600_010_000));
    assert_eq!(quorum.step(Input::Tick, at(3_600_009)), Ok(vec![]));
    let due = vec![Action::TakeSnapshot { end: Offset(5) }];
    assert_eq!(quorum.step(Input::Tick, at(3_600_010)), Ok(due.clone()));
    assert_eq!(quorum.step(Input::SnapshotFailed, at(3_600_011)), Ok(vec![]));
    assert_eq!(quorum.step(Input::Tick, at(7_200_011)), Ok(due), "tried again");
}

#[test]
fn a_leader_resigns_once() {
    for (input, reason) in
        [(Input::Shutdown, ResignReason::Shutdown), (Input::LogFailed, ResignReason::LogFailed)]
    {
        let mut quorum = leader();
        let resigned = vec![Action::Resigned { epoch: LeaderEpoch(1), reason }];
        assert_eq!(quorum.step(input.clone(), at(5)), Ok(resigned));
        assert_eq!(quorum.step(input.clone(), at(5)), Ok(vec![]));
        assert!(quorum.step(append(1, 1), at(5)).is_err());
        assert_eq!(quorum.step(Input::Flushed { end: Offset(3) }, at(5)), Ok(vec![]));
    }
}

#[test]
fn startup_rejects_a_static_non_voter_and_a_stale_quorum_state() {
    for ids in [&[][..], &[2], &[2, 3]] {
        let refused = Quorum::new(config(), start(VoterSource::Static(voters(ids)), 0, 0));
        assert!(matches!(refused, Err(RaftError::NotVoter { .. })), "voters {ids:?}");
    }
    let mut old = start(VoterSource::Log(voters(&[1])), 3, 9);
    old.quorum_state.epoch = LeaderEpoch(2);
    assert!(matches!(Quorum::new(config(), old), Err(RaftError::EpochBehindLog { .. })));
}

#[test]
fn the_description_names_the_leader_and_its_log_end() {
    let quorum = leader();
    let described = quorum.describe(at(8));
    assert_eq!(described.leader, Some(ME));
    assert_eq!((described.epoch, described.high_watermark), (LeaderEpoch(1), Offset(3)));
    let [voter] = described.voters.as_slice() else { panic!("one voter: {described:?}") };
    assert_eq!((voter.log_end, voter.last_caught_up), (Offset(3), at(8).wall));
}

const NON_VOTER: ReplicaKey =
    ReplicaKey { id: BrokerId(70), directory_id: Uuid::from_u128(70_000) };

/// A Vote request to this node from a non-voter with a very long log.
fn vote(epoch: i32, last_epoch: i32) -> VoteRequest {
    VoteRequest {
        candidate: NON_VOTER,
        epoch: LeaderEpoch(epoch),
        last_epoch: LeaderEpoch(last_epoch),
        log_end: Offset(1_000_000),
        pre_vote: false,
        voter: Some(ME),
    }
}

/// Handles a Vote request. Returns the response and the quorum state persisted before it, if any.
fn request_vote(quorum: &mut Quorum, request: VoteRequest) -> (VoteResult, Option<QuorumState>) {
    match quorum.step(Input::Vote(request), at(3)).unwrap().as_slice() {
        [Action::Vote(response)] => (*response, None),
        [Action::PersistQuorumState(state), Action::Vote(response)] => {
            (*response, Some(state.clone()))
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn vote_responses_of_a_sole_voter_match_kafka() {
    let other = ReplicaKey { id: ME.id, directory_id: NON_VOTER.directory_id };
    let pre = |request| VoteRequest { pre_vote: true, ..request };
    let behind = |request| VoteRequest { log_end: Offset(1), ..request };
    let to = |voter, request| VoteRequest { voter: Some(voter), ..request };
    let negative_id = |request| VoteRequest {
        candidate: ReplicaKey { id: BrokerId(-1), ..NON_VOTER },
        ..request
    };
    // Columns: request, then the expected error, leader, epoch and whether the vote is granted.
    for (request, refused, leader_id, epoch, granted) in [
        (vote(0, -1), Some(Rejection::OldEpoch), Some(1), 1, false),
        (vote(0, 0), Some(Rejection::OldEpoch), Some(1), 1, false),
        (vote(1, 1), Some(Rejection::Invalid), Some(1), 1, false),
        (vote(1, 0), None, Some(1), 1, false),
        (pre(vote(1, 1)), None, Some(1), 1, false),
        (pre(vote(2, 1)), None, None, 2, true),
        (behind(pre(vote(2, 1))), None, None, 2, false),
        (vote(2, 1), None, None, 2, true),
        (behind(vote(2, 1)), None, None, 2, false),
        (to(NON_VOTER, vote(2, 1)), Some(Rejection::OtherVoter), None, 2, false),
        (to(other, vote(2, 1)), Some(Rejection::OtherVoter), None, 2, false),
        (negative_id(vote(2, 1)), Some(Rejection::Invalid), Some(1), 1, false),
        (vote(i32::MAX, 1), Some(Rejection::Invalid), Some(1), 1, false),
    ] {
        let want = VoteResult {
            refused,
            leader: leader_id.map(BrokerId),
            epoch: LeaderEpoch(epoch),
            granted,
        };
        let (response, durable) = request_vote(&mut leader(), request);
        assert_eq!(response, want, "{request:?}");
        let above = durable.map(|state| state.epoch);
        assert_eq!(above, (epoch > 1).then_some(LeaderEpoch(epoch + 1)), "{request:?}");
    }
}

#[test]
fn a_sole_voter_bumps_its_epoch_and_commits_pending_records() {
    let mut quorum = leader();
    quorum.step(append(2, 10), at(2)).unwrap();
    let epoch = LeaderEpoch(6);
    let state = QuorumState { epoch, leader: Some(ME.id), voted: None };
    assert_eq!(request_vote(&mut quorum, vote(5, 1)).1, Some(state));
    // A failed append of the LeaderChange batch leaves the leader in its old epoch.
    let batch = quorum.to_write().unwrap();
    assert_eq!((batch.base, batch.epoch, batch.records.len()), (Offset(5), epoch, 1));
    assert_eq!(quorum.step(Input::NotWritten, at(3)), Ok(vec![]));
    assert_eq!((quorum.to_write(), quorum.leader()), (None, (Some(ME.id), LeaderEpoch(1))));
    request_vote(&mut quorum, vote(5, 1));
    quorum.step(append(1, 10), at(3)).unwrap();
    assert_eq!(quorum.to_write().unwrap().base, Offset(6));
    let state = QuorumState { epoch, leader: Some(ME.id), voted: None };
    let next = vec![
        Action::PersistQuorumState(state),
        Action::BecameLeader { epoch },
        Action::Flush { through: Offset(7) },
    ];
    assert_eq!(quorum.step(Input::Written, at(4)), Ok(next));
    assert_eq!(quorum.leader(), (Some(ME.id), epoch));
    assert_eq!(quorum.active_epoch(), Some(epoch), "the controller stays active");
    // Records of the old epoch commit only together with the first record of the new epoch.
    assert_eq!(quorum.step(Input::Flushed { end: Offset(6) }, at(5)), Ok(vec![]));
    let all = Input::Flushed { end: Offset(7) };
    assert_eq!(quorum.step(all, at(6)), Ok(vec![Action::HighWatermark(Offset(7))]));
    assert_eq!(quorum.step(Input::Written, at(7)), Ok(vec![]), "once");
    assert_eq!(request_vote(&mut quorum, vote(6, 1)).1, None, "an epoch that is led already");
}

#[test]
fn a_sole_voter_rejects_begin_quorum_epoch_from_other_nodes() {
    let mut quorum = leader();
    let mut check = |leader, epoch, meant| {
        let (leader, epoch) = (BrokerId(leader), LeaderEpoch(epoch));
        let request = Input::Claim(BeginEpochRequest { leader, epoch, address: None, meant });
        match quorum.step(request, at(3)).unwrap().as_slice() {
            [Action::Checked(checked)] => checked.err(),
            other => panic!("{other:?}"),
        }
    };
    for (leader, epoch, meant, want) in [
        (1, 1, None, None),
        (1, 1, Some(ME), None),
        (70, 0, None, Some(Rejection::OldEpoch)),
        (70, 1, None, Some(Rejection::NotVoter)),
        (70, 2, None, Some(Rejection::NotVoter)),
        (1, 2, None, Some(Rejection::Invalid)),
        (-1, 1, None, Some(Rejection::Invalid)),
        (1, 1, Some(NON_VOTER), Some(Rejection::OtherVoter)),
    ] {
        assert_eq!(check(leader, epoch, meant), want, "{leader} claims epoch {epoch}");
    }
}

#[test]
fn a_new_leader_updates_its_outdated_endpoints() {
    let new_endpoint =
        Endpoint { listener: "CONTROLLER".into(), host: "localhost".into(), port: 19093 };
    let start_at = |source: VoterSource, epoch| {
        let config = QuorumConfig { endpoints: vec![new_endpoint.clone()], ..config() };
        let mut quorum = Quorum::new(config, start(source, epoch, 0)).unwrap();
        let written = elect(&mut quorum).records;
        (written, quorum)
    };
    let mut updated = voters(&[1]).get(ME.id).unwrap().clone();
    updated.endpoints = vec![new_endpoint.clone()];
    let updated = VoterSet::new([updated]);
    for (source, records) in
        [(VoterSource::Bootstrap(voters(&[1])), 3), (VoterSource::Log(voters(&[1])), 2)]
    {
        let (written, quorum) = start_at(source, 1);
        assert_eq!(written.len(), records);
        assert_eq!(written.last(), Some(&ControlRecord::Voters(updated.clone())));
        assert_eq!(quorum.voters(), &VoterSource::Log(updated.clone()));
        let (written, _) = start_at(quorum.voters().clone(), 1);
        assert_eq!(written.len(), 1, "once");
    }
    let (written, _) = start_at(VoterSource::Static(voters(&[1])), 1);
    assert_eq!(written.len(), 1, "static voters are not written");
}

#[test]
fn the_kraft_version_upgrade_writes_voters_with_directory_ids() {
    let mut quorum = quorum(VoterSource::Static(voters(&[1])), 1, 0);
    elect(&mut quorum);
    quorum.step(Input::Flushed { end: Offset(1) }, at(1)).unwrap();
    quorum.change_voters(VoterChange::Free).unwrap();
    let written = quorum.to_write().unwrap().records;
    let [ControlRecord::KRaftVersion(1), ControlRecord::Voters(upgraded)] = &written[..] else {
        panic!("{written:?}")
    };
    assert_eq!(upgraded.get(ME.id).unwrap().key, ME);
    let before = quorum.describe(at(1)).voters[0].log_end;
    quorum.step(Input::Written, at(1)).unwrap();
    assert_eq!(quorum.describe(at(1)).voters[0].log_end, before.plus(2));
    assert_eq!(quorum.voters(), &VoterSource::Log(upgraded.clone()));
    assert_eq!(quorum.change_voters(VoterChange::Free), Err(VoterChangeError::Free));
}

#[test]
fn a_restarted_voter_with_an_uncommitted_removal_starts_elections() {
    let (all, left) = (VoterSource::Log(voters(&[1, 2, 3])), VoterSource::Log(voters(&[2, 3])));
    let starts_election = |before| {
        let start = Start { before, ..start(left.clone(), 1, 9) };
        let mut quorum = Quorum::new(config(), start).unwrap();
        quorum.step(Input::Start, at(0)).unwrap();
        let actions = quorum.step(Input::Tick, at(10_000)).unwrap();
        actions.iter().any(|action| matches!(action, Action::Ask(_)))
    };
    assert!(starts_election(Some((Offset(8), all))));
    assert!(!starts_election(None), "an observer starts no election");
}

#[test]
fn redirects_to_a_removed_leader_do_not_delay_an_election() {
    let voter = |id: i32| Voter {
        key: ReplicaKey { id: BrokerId(id), directory_id: Uuid::from_u128(id as u128) },
        endpoints: vec![Endpoint { listener: "C".into(), host: "localhost".into(), port: 9093 }],
        kraft_versions: (0, 1),
    };
    let voters = VoterSource::Log(VoterSet::new([voter(1), voter(2)]));
    let config = QuorumConfig { replica: voter(1).key, ..config() };
    let (epoch, leader) = (LeaderEpoch(4), Some(BrokerId(3)));
    let quorum_state = QuorumState { epoch, leader, voted: None };
    let start = Start { quorum_state, ..start(voters, 4, 9) };
    let mut quorum = Quorum::new(config, start).unwrap();
    quorum.step(Input::Start, at(0)).unwrap();
    let response = Fetched {
        error: ErrorCode::NotLeaderOrFollower,
        leader,
        epoch,
        address: None,
        high_watermark: Offset::NONE,
        place: FetchValidation::Here,
    };
    let mut starts_election = |millis| {
        if let Some(outbound) = quorum.fetch_due(at(millis)) {
            quorum.fetched(outbound.number, &response, at(millis));
        }
        let actions = quorum.step(Input::Tick, at(millis)).unwrap();
        actions.iter().any(|action| matches!(action, Action::Ask(_)))
    };
    assert!((0..2500).any(&mut starts_election));
}

#[test]
fn a_lagging_candidate_does_not_delay_an_election() {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3])), 4, 9);
    quorum.step(Input::Start, at(0)).unwrap();
    let election_at = (0..3000_u64).find(|millis| {
        if millis.is_multiple_of(200) {
            // The candidate bumps the epoch on every retry, but its log is too short to win.
            let epoch = LeaderEpoch(5 + (millis / 200) as i32);
            let request = VoteRequest { epoch, log_end: Offset(1), ..vote(0, 4) };
            let actions = quorum.step(Input::Vote(request), at(*millis)).unwrap();
            let is_denied =
                |a: &Action| matches!(a, Action::Vote(VoteResult { granted: false, .. }));
            assert!(actions.iter().any(is_denied), "{actions:?}");
        }
        let actions = quorum.step(Input::Tick, at(*millis)).unwrap();
        actions.iter().any(|action| matches!(action, Action::Ask(_)))
    });
    assert!(election_at.is_some_and(|millis| millis < 1000), "{election_at:?}");
}

#[test]
fn an_observer_stops_fetching_from_a_resigned_leader() {
    let address = |port| Address { host: "localhost".into(), port };
    let config = QuorumConfig {
        is_controller: false,
        servers: vec![address(9001), address(9002)],
        ..config()
    };
    let start = start(VoterSource::Log(VoterSet::default()), 4, 9);
    let mut quorum = Quorum::new(config, start).unwrap();
    quorum.step(Input::Start, at(0)).unwrap();
    let mut ports = Vec::new();
    for round in 0..6 {
        let outbound = quorum.fetch_due(at(round * 100)).unwrap();
        ports.push(outbound.to.port);
        // The first controller names itself as the leader once, and reports no leader afterwards.
        let leader = (round == 0).then_some(BrokerId(1));
        let response = Fetched {
            error: ErrorCode::NotLeaderOrFollower,
            leader,
            epoch: LeaderEpoch(4),
            address: leader.map(|_| outbound.to.clone()),
            high_watermark: Offset::NONE,
            place: FetchValidation::Here,
        };
        quorum.fetched(outbound.number, &response, at(round * 100));
    }
    assert!(ports.contains(&9001) && ports.contains(&9002), "{ports:?}");
}

/// An observer in epoch 4 with two bootstrap servers.
fn observer() -> Quorum {
    let servers = [9001, 9002].map(|port| Address { host: "localhost".into(), port }).into();
    let config = QuorumConfig { is_controller: false, servers, ..config() };
    let start = start(VoterSource::Log(VoterSet::default()), 4, 9);
    let mut quorum = Quorum::new(config, start).unwrap();
    quorum.step(Input::Start, at(0)).unwrap();
    quorum
}

#[test]
fn a_snapshot_is_loaded_from_a_leader_that_is_not_in_the_voter_set() {
    let (mut quorum, epoch) = (observer(), LeaderEpoch(5));
    let outbound = quorum.fetch_due(at(0)).unwrap();
    let snapshot = SnapshotKey { end: Offset(99), epoch };
    let response = Fetched {
        error: ErrorCode::None,
        leader: Some(BrokerId(7)),
        epoch,
        address: None,
        high_watermark: Offset(100),
        place: FetchValidation::Snapshot(snapshot),
    };
    assert_eq!(
        quorum.fetched(outbound.number, &response, at(1)).1,
        crate::FetchAction::Load(snapshot)
    );
    assert_eq!(quorum.leader_address(), Some((outbound.to, epoch)));
}

#[test]
fn an_outdated_voter_announces_its_epoch_to_the_leader_that_a_fetch_finds() {
    for (voted, last_epoch, pre_vote) in
        [(None, 4, true), (Some(ME), 4, false), (Some(ME), 9, true)]
    {
        let mut start = start(VoterSource::Log(voters(&[1, 2])), last_epoch, 9);
        start.quorum_state = QuorumState { epoch: LeaderEpoch(9), leader: None, voted };
        let mut quorum = Quorum::new(config(), start).unwrap();
        quorum.step(Input::Start, at(0)).unwrap();
        let outbound = quorum.fetch_due(at(0)).unwrap();
        let response = Fetched {
            error: ErrorCode::UnknownLeaderEpoch,
            leader: Some(BrokerId(7)),
            epoch: LeaderEpoch(5),
            address: Some(Address { host: "advertised".into(), port: 9007 }),
            high_watermark: Offset::NONE,
            place: FetchValidation::Here,
        };
        let (actions, _) = quorum.fetched(outbound.number, &response, at(1));
        let [Action::Ask(OutboundRequest { to, ask: RaftRequest::Vote(vote), .. })] = &actions[..]
        else {
            panic!("{actions:?}")
        };
        assert_eq!((to.id, vote.epoch, vote.pre_vote), (BrokerId(7), LeaderEpoch(9), pre_vote));
    }
}

#[test]
fn a_leader_with_an_uncommitted_removal_sends_itself_no_vote_request() {
    let before = Some((Offset(8), VoterSource::Log(voters(&[1, 2]))));
    let quorum_state = QuorumState { epoch: LeaderEpoch(5), leader: None, voted: Some(ME) };
    let start = Start { before, quorum_state, ..start(VoterSource::Log(voters(&[2])), 4, 9) };
    let mut quorum = Quorum::new(config(), start).unwrap();
    quorum.step(Input::Start, at(0)).unwrap();
    let outbound = quorum.fetch_due(at(0)).unwrap();
    let response = Fetched {
        error: ErrorCode::UnknownLeaderEpoch,
        leader: Some(ME.id),
        epoch: LeaderEpoch(4),
        address: Some(Address { host: "advertised".into(), port: 9001 }),
        high_watermark: Offset::NONE,
        place: FetchValidation::Here,
    };
    assert_eq!(quorum.fetched(outbound.number, &response, at(1)).0, []);
}

#[test]
fn an_observer_skips_a_controller_with_a_stale_epoch() {
    let mut quorum = observer();
    let response = Fetched {
        error: ErrorCode::UnknownLeaderEpoch,
        leader: None,
        epoch: LeaderEpoch(3),
        address: None,
        high_watermark: Offset::NONE,
        place: FetchValidation::Here,
    };
    let ports = [60_000, 60_100].map(|millis| {
        let outbound = quorum.fetch_due(at(millis)).unwrap();
        quorum.fetched(outbound.number, &response, at(millis));
        outbound.to.port
    });
    assert_ne!(ports[0], ports[1]);
}

#[test]
fn fetch_validation_detects_divergence_and_the_need_for_a_snapshot() {
    let key = |end, epoch| SnapshotKey { end: Offset(end), epoch: LeaderEpoch(epoch) };
    let diverging = |epoch, end| FetchValidation::Diverging(LeaderEpoch(epoch), Offset(end));
    let bootstrap = Some(key(0, 0));
    let (old, new) = (Some(key(100, 3)), Some(key(200, 5)));
    // Columns: fetch offset, last fetched epoch, log start offset, oldest and newest snapshot, the
    // leader's end of that epoch, expected result.
    for (offset, last_epoch, start, earliest, latest, end_of_epoch, want) in [
        (0, 0, 0, bootstrap, bootstrap, (0, 0), FetchValidation::Here),
        (0, 0, 0, None, None, (0, 0), FetchValidation::Here),
        (7, 3, 0, bootstrap, bootstrap, (3, 50), FetchValidation::Here),
        (51, 3, 0, bootstrap, bootstrap, (3, 50), diverging(3, 50)),
        (50, 0, 0, bootstrap, bootstrap, (0, 0), diverging(0, 0)),
        (50, 4, 0, bootstrap, bootstrap, (3, 50), diverging(3, 50)),
        (0, 0, 100, old, new, (0, 100), FetchValidation::Snapshot(key(200, 5))),
        (99, 3, 100, old, new, (3, 150), FetchValidation::Snapshot(key(200, 5))),
        (100, 2, 100, old, new, (2, 100), FetchValidation::Snapshot(key(200, 5))),
        (120, 2, 100, old, new, (2, 100), FetchValidation::Snapshot(key(200, 5))),
        (100, 3, 100, old, new, (3, 150), FetchValidation::Here),
        (100, 3, 100, old, new, (3, 100), FetchValidation::Here),
        (150, 4, 100, old, new, (4, 180), FetchValidation::Here),
    ] {
        let (epoch, end) = end_of_epoch;
        let facts = LogFacts {
            log_start: Offset(start),
            earliest,
            latest,
            end_of_epoch: (LeaderEpoch(epoch), Offset(end)),
        };
        let place = FetchValidation::of(Offset(offset), LeaderEpoch(last_epoch), &facts);
        assert_eq!(place, want, "offset {offset} of epoch {last_epoch}");
    }
}

#[test]
fn observers_are_described_for_five_minutes_after_their_last_fetch() {
    let mut quorum = leader();
    let described = |quorum: &Quorum, millis| {
        let observers = quorum.describe(at(millis)).observers;
        observers
            .into_iter()
            .map(|o| (o.key.id.0, o.log_end.0, o.last_fetch.0, o.last_caught_up.0))
            .collect::<Vec<_>>()
    };
    quorum.observe(ME, Offset(1), at(0));
    quorum.observe(ReplicaKey { id: BrokerId(-1), ..NON_VOTER }, Offset(1), at(0));
    assert_eq!(described(&quorum, 0), [], "neither the leader nor a consumer observes");
    quorum.observe(NON_VOTER, Offset(1), at(10));
    assert_eq!(described(&quorum, 10), [(70, 1, 1_000_010, -1)]);
    assert!(!quorum.is_caught_up(NON_VOTER, at(10)));
    quorum.observe(NON_VOTER, Offset(3), at(20));
    assert_eq!(described(&quorum, 20), [(70, 3, 1_000_020, 1_000_020)]);
    assert!(quorum.is_caught_up(NON_VOTER, at(20)));
    // The observer is behind the log end, so it counts as caught up only as of its previous fetch.
    quorum.step(append(5, 1), at(25)).unwrap();
    quorum.observe(NON_VOTER, Offset(3), at(30));
    assert_eq!(described(&quorum, 30), [(70, 3, 1_000_030, 1_000_020)]);
    assert_eq!(described(&quorum, 30 + 299_999).len(), 1);
    assert_eq!(described(&quorum, 30 + 300_000), []);
}

#[test]
fn the_observer_with_the_oldest_fetch_is_evicted_first() {
    let mut quorum = leader();
    let key = |id: i32| ReplicaKey { id: BrokerId(id), directory_id: Uuid::from_u128(5) };
    for id in 0..=OBSERVERS_MAX as i32 {
        quorum.observe(key(id + 100), Offset(0), at(id as u64));
    }
    let observers = quorum.describe(at(2000)).observers;
    assert_eq!(observers.len(), OBSERVERS_MAX);
    assert_eq!(observers[0].key, key(101));
}

fn begin_epoch(leader: i32, epoch: LeaderEpoch) -> Input {
    Input::Claim(BeginEpochRequest { leader: BrokerId(leader), epoch, address: None, meant: None })
}

/// Creates a follower in a quorum of three that has received one Fetch response from leader 2.
/// Returns the follower and the sequence number of that fetch.
fn follower(place: FetchValidation) -> (Quorum, u64) {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3])), 4, 9);
    let epoch = LeaderEpoch(4);
    quorum.step(Input::Start, at(0)).unwrap();
    quorum.step(begin_epoch(2, epoch), at(0)).unwrap();
    let number = quorum.fetch_due(at(0)).unwrap().number;
    let response = Fetched {
        error: ErrorCode::None,
        leader: Some(BrokerId(2)),
        epoch,
        address: None,
        high_watermark: Offset(9),
        place,
    };
    quorum.fetched(number, &response, at(0));
    (quorum, number)
}

#[test]
fn a_voter_never_fetches_past_unsynced_records() {
    for request in [begin_epoch(2, LeaderEpoch(4)), begin_epoch(3, LeaderEpoch(5))] {
        let (mut quorum, _) = follower(FetchValidation::Here);
        quorum.followed((Offset(12), LeaderEpoch(4), 10), Offset(9), at(1));
        quorum.step(request, at(2)).unwrap();
        assert_eq!(quorum.fetch_due(at(3)), None);
        assert!(quorum.next_deadline() > at(3).monotonic);
        quorum.step(Input::Flushed { end: Offset(12) }, at(4)).unwrap();
        assert_eq!(quorum.fetch_due(at(4)).unwrap().offset, Offset(12));
    }
}

#[test]
fn a_repeated_begin_quorum_epoch_does_not_cancel_a_snapshot_download() {
    let epoch = LeaderEpoch(4);
    let (mut quorum, number) =
        follower(FetchValidation::Snapshot(SnapshotKey { end: Offset(99), epoch }));
    quorum.step(begin_epoch(2, epoch), at(500)).unwrap();
    for ms in (1000..10_000).step_by(1000) {
        assert!(quorum.snapshot_progressed(number, at(ms)));
        assert_eq!(quorum.step(Input::Tick, at(ms + 999)), Ok(vec![]), "no election");
    }
}

#[test]
fn a_new_leader_does_not_revive_a_voter_whose_log_failed() {
    let (mut quorum, _) = follower(FetchValidation::Here);
    quorum.step(Input::LogFailed, at(1)).unwrap();
    quorum.step(begin_epoch(3, LeaderEpoch(5)), at(2)).unwrap();
    assert_eq!(quorum.fetch_due(at(3)), None);
    assert_eq!(quorum.step(Input::Tick, at(60_000)), Ok(vec![]));
}

#[test]
fn a_voter_with_an_empty_log_lets_the_intact_voters_decide_first() {
    let mut quorum = quorum(VoterSource::Static(voters(&[1, 2, 3])), 0, 0);
    quorum.step(Input::Start, at(0)).unwrap();
    for (ms, want) in [(1000, false), (5999, false), (6000, true)] {
        let actions = quorum.step(Input::Vote(vote(5, 4)), at(ms)).unwrap();
        let granted = matches!(actions.last(), Some(Action::Vote(response)) if response.granted);
        assert_eq!(granted, want, "at {ms}");
    }
}

#[test]
fn of_two_voters_that_time_out_together_only_the_lower_id_begins_an_epoch() {
    for (rival, epoch_after) in [(0, 4), (3, 5)] {
        let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, rival])), 4, 9);
        quorum.step(Input::Start, at(0)).unwrap();
        let (from, epoch) = (BrokerId(rival), LeaderEpoch(4));
        let number =
            quorum.step(Input::Tick, at(2000)).unwrap().iter().find_map(|action| match action {
                Action::Ask(outbound) if outbound.to.id == from => Some(outbound.number),
                _ => None,
            });
        let candidate = ReplicaKey { id: from, ..ME };
        let request = VoteRequest { candidate, pre_vote: true, ..vote(4, 4) };
        quorum.step(Input::Vote(request), at(2001)).unwrap();
        let said = Some(RaftResponse { leader: None, address: None, epoch, granted: true });
        let granted = RequestOutcome { number: number.unwrap(), from, said };
        quorum.step(Input::Answered(granted), at(2002)).unwrap();
        assert_eq!(quorum.leader().1, LeaderEpoch(epoch_after), "against voter {rival}");
    }
}

#[test]
fn an_observer_avoids_a_silent_leader_for_one_election_timeout() {
    let address = |port| Address { host: "localhost".into(), port };
    let config = QuorumConfig { is_controller: false, servers: vec![address(9002)], ..config() };
    let mut quorum = Quorum::new(config, start(VoterSource::Log(voters(&[2, 3])), 4, 9)).unwrap();
    quorum.avoid_silent_leaders();
    quorum.step(Input::Start, at(0)).unwrap();
    let redirect = Fetched {
        error: ErrorCode::NotLeaderOrFollower,
        leader: Some(BrokerId(2)),
        epoch: LeaderEpoch(4),
        address: Some(address(9002)),
        high_watermark: Offset::NONE,
        place: FetchValidation::Here,
    };
    let number = quorum.fetch_due(at(0)).unwrap().number;
    quorum.fetched(number, &redirect, at(0));
    let number = quorum.fetch_due(at(100)).unwrap().number;
    quorum.fetch_failed(number, FetchFailure::Other, at(2100));
    let returns_at = (2200..4000).step_by(100).find(|millis| {
        let outbound = quorum.fetch_due(at(*millis)).unwrap();
        quorum.fetched(outbound.number, &redirect, at(*millis));
        outbound.to.port == 9002
    });
    assert!(returns_at.is_some_and(|millis| (3100..=3200).contains(&millis)), "{returns_at:?}");
}

#[test]
fn one_rejection_that_names_the_lost_leader_does_not_end_a_pre_vote() {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3, 4, 5])), 4, 9);
    let (leader, epoch) = (Some(BrokerId(2)), LeaderEpoch(4));
    quorum.step(Input::Start, at(0)).unwrap();
    quorum.step(begin_epoch(2, epoch), at(0)).unwrap();
    for action in quorum.step(Input::Tick, at(2000)).unwrap() {
        let Action::Ask(OutboundRequest { number, to, .. }) = action else { continue };
        // Leader 2 is dead, and voter 3 has a new disk.
        let response = RaftResponse { leader, address: None, epoch, granted: to.id.0 > 3 };
        let outcome =
            RequestOutcome { number, from: to.id, said: (to.id.0 != 2).then_some(response) };
        quorum.step(Input::Answered(outcome), at(2001)).unwrap();
    }
    assert_eq!(quorum.leader().1, LeaderEpoch(5));
}

#[test]
fn a_voter_fetches_between_pre_votes_that_its_leader_does_not_respond_to() {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3])), 4, 9);
    let (leader, epoch) = (Some(BrokerId(2)), LeaderEpoch(4));
    quorum.step(Input::Start, at(0)).unwrap();
    quorum.step(begin_epoch(2, epoch), at(0)).unwrap();
    for action in quorum.step(Input::Tick, at(2000)).unwrap() {
        if let Action::Ask(OutboundRequest { number, to, .. }) = action
            && to.id == BrokerId(3)
        {
            let said = Some(RaftResponse { leader, address: None, epoch, granted: false });
            let outcome = RequestOutcome { number, from: to.id, said };
            quorum.step(Input::Answered(outcome), at(2001)).unwrap();
        }
    }
    assert!(quorum.fetch_due(at(2001)).is_none(), "the pre-vote is undecided");
    quorum.step(Input::Tick, at(5000)).unwrap();
    assert!(quorum.fetch_due(at(5000)).is_some(), "the pre-vote has timed out");
    // The leader may be dead, so the next pre-vote follows after a short backoff.
    let actions = quorum.step(Input::Tick, at(5200)).unwrap();
    assert!(actions.iter().any(|action| matches!(action, Action::Ask(_))), "{actions:?}");
}

#[test]
fn a_repeated_begin_quorum_epoch_does_not_postpone_the_election() {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3])), 4, 9);
    quorum.step(Input::Start, at(0)).unwrap();
    for millis in [0, 500, 1000, 1500] {
        quorum.step(begin_epoch(2, LeaderEpoch(4)), at(millis)).unwrap();
    }
    let actions = quorum.step(Input::Tick, at(2000)).unwrap();
    assert!(actions.iter().any(|action| matches!(action, Action::Ask(_))), "{actions:?}");
}

#[test]
fn a_slow_write_of_the_quorum_state_does_not_use_up_the_election_timeout() {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3])), 4, 20);
    quorum.step(Input::Start, at(0)).unwrap();
    let before = quorum.election_deadline;
    quorum.state_persisted(Duration::from_secs(1));
    // One second for the write itself, and three for the other voters' writes.
    assert_eq!(quorum.election_deadline.since(before), Duration::from_secs(4));
    quorum.state_persisted(Duration::from_mins(1));
    assert_eq!(quorum.timeout_extension(), Duration::from_secs(8));
}

#[test]
fn an_observer_keeps_its_leader_after_a_pre_vote_from_a_higher_epoch() {
    let (mut quorum, epoch) = (quorum(VoterSource::Log(voters(&[2])), 4, 9), LeaderEpoch(4));
    quorum.step(Input::Start, at(0)).unwrap();
    quorum.step(begin_epoch(2, epoch), at(0)).unwrap();
    let number = quorum.fetch_due(at(0)).unwrap().number;
    let fetched = Fetched {
        error: ErrorCode::None,
        leader: Some(BrokerId(2)),
        address: None,
        epoch,
        high_watermark: Offset(9),
        place: FetchValidation::Here,
    };
    quorum.fetched(number, &fetched, at(1));
    let (result, stored) =
        request_vote(&mut quorum, VoteRequest { pre_vote: true, ..vote(103, 3) });
    assert_eq!(
        (result.granted, result.leader, result.epoch, stored),
        (false, fetched.leader, epoch, None)
    );
}

#[test]
fn a_removed_voter_tells_an_unknown_leader_its_higher_epoch_without_counting_its_vote() {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3])), 103, 9);
    quorum.step(Input::Start, at(0)).unwrap();
    let mut actions = quorum.step(Input::Tick, at(5000)).unwrap();
    let address = quorum.voter_address(BrokerId(2));
    for (id, response) in [
        (
            2,
            RaftResponse {
                leader: Some(BrokerId(4)),
                address,
                epoch: LeaderEpoch(6),
                granted: false,
            },
        ),
        (4, RaftResponse { leader: None, address: None, epoch: LeaderEpoch(103), granted: true }),
    ] {
        let number = actions.iter().find_map(|action| match action {
            Action::Ask(request) if request.to.id.0 == id => Some(request.number),
            _ => None,
        });
        let outcome =
            RequestOutcome { number: number.unwrap(), from: BrokerId(id), said: Some(response) };
        actions = quorum.step(Input::Answered(outcome), at(5001)).unwrap();
    }
    assert_eq!((actions, quorum.leader().1), (vec![], LeaderEpoch(103)));
}

#[test]
fn an_observer_without_a_leader_grants_a_pre_vote_but_keeps_its_epoch() {
    let mut quorum = quorum(VoterSource::Log(voters(&[2])), 4, 9);
    quorum.step(Input::Start, at(0)).unwrap();
    let request = VoteRequest {
        pre_vote: true,
        last_epoch: LeaderEpoch(4),
        log_end: Offset(9),
        ..vote(103, 3)
    };
    let (result, stored) = request_vote(&mut quorum, request);
    assert_eq!((result.granted, result.epoch, stored), (true, LeaderEpoch(103), None));
    assert_eq!(quorum.leader().1, LeaderEpoch(4));
}

#[test]
fn an_invalid_voter_change_is_rejected_with_its_reason() {
    let voter = |id: i32| voters(&[id]).get(BrokerId(id)).unwrap().clone();
    let mut static_quorum = quorum(VoterSource::Static(voters(&[1])), 1, 0);
    assert_eq!(static_quorum.change_voters(VoterChange::Free), Err(VoterChangeError::NotLeader));
    elect(&mut static_quorum);
    static_quorum.step(Input::Flushed { end: Offset(1) }, at(1)).unwrap();
    assert_eq!(
        static_quorum.change_voters(VoterChange::Add(voter(2))),
        Err(VoterChangeError::Fixed)
    );

    let mut quorum = leader();
    assert_eq!(quorum.change_voters(VoterChange::Remove(ME)), Err(VoterChangeError::Last(ME.id)));
    quorum.change_voters(VoterChange::Add(voter(2))).unwrap();
    quorum.step(Input::Written, at(2)).unwrap();
    for (change, want) in [
        (VoterChange::Add(voter(2)), VoterChangeError::Duplicate(BrokerId(2))),
        (VoterChange::Remove(NON_VOTER), VoterChangeError::Unknown(NON_VOTER.id)),
        (VoterChange::Update(voter(3)), VoterChangeError::Unknown(BrokerId(3))),
        (VoterChange::Add(voter(3)), VoterChangeError::InFlight),
        (VoterChange::Remove(ME), VoterChangeError::InFlight),
    ] {
        assert_eq!(quorum.change_voters(change.clone()), Err(want), "{change:?}");
    }
}

#[test]
fn a_voter_that_lost_records_votes_as_before_and_stands_only_once_it_has_them_again() {
    let (epoch, end) = (LeaderEpoch(4), Offset(20));
    // The lost records may have added voters, so a log that names only this one is no exception.
    for ids in [&[1, 2, 3][..], &[1]] {
        let lost_position = Some(LogPosition { epoch, end });
        let start = Start { lost_position, ..start(VoterSource::Log(voters(ids)), 4, 9) };
        let mut quorum = Quorum::new(config(), start).unwrap();
        quorum.step(Input::Start, at(0)).unwrap();
        let stands =
            |quorum: &mut Quorum| !quorum.step(Input::Tick, at(60_000)).unwrap().is_empty();
        for (last_epoch, log_end, want) in [(4, 19, false), (3, 30, false), (4, 20, true)] {
            let request =
                VoteRequest { log_end: Offset(log_end), pre_vote: true, ..vote(4, last_epoch) };
            let actions = quorum.step(Input::Vote(request), at(1)).unwrap();
            let is_granted =
                matches!(actions[..], [Action::Vote(VoteResult { granted: true, .. })]);
            assert_eq!(is_granted, want, "{ids:?} {last_epoch} {log_end}");
        }
        quorum.followed((end.plus(-1), epoch, 1), Offset::NONE, at(2));
        assert!(!stands(&mut quorum) && quorum.to_write().is_none(), "{ids:?}");
        quorum.followed((end, epoch, 1), Offset::NONE, at(3));
        assert!(stands(&mut quorum), "{ids:?}");
    }
}
