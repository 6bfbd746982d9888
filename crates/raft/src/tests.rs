//! A quorum of one voter, step by step. Several are in `tests/quorum.rs`.

use std::time::Duration;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, Timestamp};
use ottla_protocol::{ErrorCode, Uuid};

use super::*;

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
    Start { quorum_state, log_end, last_epoch, voters, before: None }
}

fn quorum(voters: VoterSource, epoch: i32, log_end: i64) -> Quorum {
    Quorum::new(config(), start(voters, epoch, log_end)).unwrap()
}

/// Starts, and writes the first batch of the epoch.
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
fn a_snapshot_is_asked_for_by_bytes_and_by_age() {
    let mut quorum = leader();
    quorum.step(append(1, 1000), at(5)).unwrap();
    let actions = quorum.step(Input::Flushed { end: Offset(4) }, at(6)).unwrap();
    assert_eq!(
        actions,
        [Action::HighWatermark(Offset(4)), Action::TakeSnapshot { end: Offset(4) }]
    );
    assert_eq!(quorum.step(Input::Tick, at(9_999_999)), Ok(vec![]), "asked once");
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
fn a_controller_votes_and_has_a_quorum_state_that_fits_its_log() {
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

const STRANGER: ReplicaKey = ReplicaKey { id: BrokerId(70), directory_id: Uuid::from_u128(70_000) };

/// A vote that is asked of this node, by a candidate that has more than anybody.
fn vote(epoch: i32, last_epoch: i32) -> VoteRequest {
    VoteRequest {
        candidate: STRANGER,
        epoch: LeaderEpoch(epoch),
        last_epoch: LeaderEpoch(last_epoch),
        log_end: Offset(1_000_000),
        pre_vote: false,
        voter: Some(ME),
    }
}

/// The answer to a candidate, and what is to be made durable before it.
fn ask(quorum: &mut Quorum, request: VoteRequest) -> (VoteAnswer, Option<QuorumState>) {
    match quorum.step(Input::Vote(request), at(3)).unwrap().as_slice() {
        [Action::Vote(answer)] => (*answer, None),
        [Action::PersistQuorumState(state), Action::Vote(answer)] => (*answer, Some(state.clone())),
        other => panic!("{other:?}"),
    }
}

#[test]
fn candidates_are_answered_as_observed() {
    let other = ReplicaKey { id: ME.id, directory_id: STRANGER.directory_id };
    let pre = |request| VoteRequest { pre_vote: true, ..request };
    let behind = |request| VoteRequest { log_end: Offset(1), ..request };
    let to = |voter, request| VoteRequest { voter: Some(voter), ..request };
    let nobody =
        |request| VoteRequest { candidate: ReplicaKey { id: BrokerId(-1), ..STRANGER }, ..request };
    // What is asked, the refusal, the leader and the epoch of the answer, and whether it is granted.
    for (request, refused, told, epoch, granted) in [
        (vote(0, -1), Some(Refusal::OldEpoch), Some(1), 1, false),
        (vote(0, 0), Some(Refusal::OldEpoch), Some(1), 1, false),
        (vote(1, 1), Some(Refusal::Invalid), Some(1), 1, false),
        (vote(1, 0), None, Some(1), 1, false),
        (pre(vote(1, 1)), None, Some(1), 1, false),
        (pre(vote(2, 1)), None, None, 2, true),
        (behind(pre(vote(2, 1))), None, None, 2, false),
        (vote(2, 1), None, None, 2, true),
        (behind(vote(2, 1)), None, None, 2, false),
        (to(STRANGER, vote(2, 1)), Some(Refusal::OtherVoter), None, 2, false),
        (to(other, vote(2, 1)), Some(Refusal::OtherVoter), None, 2, false),
        (nobody(vote(2, 1)), Some(Refusal::Invalid), Some(1), 1, false),
        (vote(i32::MAX, 1), Some(Refusal::Invalid), Some(1), 1, false),
    ] {
        let want =
            VoteAnswer { refused, leader: told.map(BrokerId), epoch: LeaderEpoch(epoch), granted };
        let (answer, durable) = ask(&mut leader(), request);
        assert_eq!(answer, want, "{request:?}");
        let above = durable.map(|state| state.epoch);
        assert_eq!(above, (epoch > 1).then_some(LeaderEpoch(epoch + 1)), "{request:?}");
    }
}

#[test]
fn a_larger_epoch_is_topped_and_what_waited_for_commit_is_committed() {
    let mut quorum = leader();
    quorum.step(append(2, 10), at(2)).unwrap();
    let epoch = LeaderEpoch(6);
    let state = QuorumState { epoch, leader: Some(ME.id), voted: None };
    assert_eq!(ask(&mut quorum, vote(5, 1)).1, Some(state));
    // A full disk leaves everything as it is.
    let batch = quorum.to_write().unwrap();
    assert_eq!((batch.base, batch.epoch, batch.records.len()), (Offset(5), epoch, 1));
    assert_eq!(quorum.step(Input::NotWritten, at(3)), Ok(vec![]));
    assert_eq!((quorum.to_write(), quorum.leader()), (None, (Some(ME.id), LeaderEpoch(1))));
    ask(&mut quorum, vote(5, 1));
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
    assert_eq!(quorum.active_epoch(), Some(epoch), "commands go on");
    // Records of the old epoch are committed by the first of the new one.
    assert_eq!(quorum.step(Input::Flushed { end: Offset(6) }, at(5)), Ok(vec![]));
    let all = Input::Flushed { end: Offset(7) };
    assert_eq!(quorum.step(all, at(6)), Ok(vec![Action::HighWatermark(Offset(7))]));
    assert_eq!(quorum.step(Input::Written, at(7)), Ok(vec![]), "once");
    assert_eq!(ask(&mut quorum, vote(6, 1)).1, None, "an epoch that is led already");
}

#[test]
fn nobody_else_can_claim_to_lead() {
    let mut quorum = leader();
    let mut check = |leader, epoch, meant| {
        let (leader, epoch) = (BrokerId(leader), LeaderEpoch(epoch));
        let claim = Input::Claim(Claim { leader, epoch, address: None, meant });
        match quorum.step(claim, at(3)).unwrap().as_slice() {
            [Action::Checked(checked)] => checked.err(),
            other => panic!("{other:?}"),
        }
    };
    for (leader, epoch, meant, want) in [
        (1, 1, None, None),
        (1, 1, Some(ME), None),
        (70, 0, None, Some(Refusal::OldEpoch)),
        (70, 1, None, Some(Refusal::NotVoter)),
        (70, 2, None, Some(Refusal::NotVoter)),
        (1, 2, None, Some(Refusal::Invalid)),
        (-1, 1, None, Some(Refusal::Invalid)),
        (1, 1, Some(STRANGER), Some(Refusal::OtherVoter)),
    ] {
        assert_eq!(check(leader, epoch, meant), want, "{leader} claims epoch {epoch}");
    }
}

#[test]
fn a_voter_that_listens_elsewhere_than_the_log_says_corrects_it() {
    let elsewhere =
        Endpoint { listener: "CONTROLLER".into(), host: "localhost".into(), port: 19093 };
    let start_at = |source: VoterSource, epoch| {
        let config = QuorumConfig { endpoints: vec![elsewhere.clone()], ..config() };
        let mut quorum = Quorum::new(config, start(source, epoch, 0)).unwrap();
        let written = elect(&mut quorum).records;
        (written, quorum)
    };
    let mut moved = voters(&[1]).get(ME.id).unwrap().clone();
    moved.endpoints = vec![elsewhere.clone()];
    let moved = VoterSet::new([moved]);
    for (source, records) in
        [(VoterSource::Bootstrap(voters(&[1])), 3), (VoterSource::Log(voters(&[1])), 2)]
    {
        let (written, quorum) = start_at(source, 1);
        assert_eq!(written.len(), records);
        assert_eq!(written.last(), Some(&ControlRecord::Voters(moved.clone())));
        assert_eq!(quorum.voters(), &VoterSource::Log(moved.clone()));
        let (written, _) = start_at(quorum.voters().clone(), 1);
        assert_eq!(written.len(), 1, "once");
    }
    let (written, _) = start_at(VoterSource::Static(voters(&[1])), 1);
    assert_eq!(written.len(), 1, "fixed voters are the configuration's");
}

#[test]
fn fixed_voters_go_into_the_log_with_their_directories() {
    let mut quorum = quorum(VoterSource::Static(voters(&[1])), 1, 0);
    elect(&mut quorum);
    quorum.step(Input::Flushed { end: Offset(1) }, at(1)).unwrap();
    quorum.change_voters(VoterChange::Free).unwrap();
    let written = quorum.to_write().unwrap().records;
    let [ControlRecord::KRaftVersion(1), ControlRecord::Voters(freed)] = &written[..] else {
        panic!("{written:?}")
    };
    assert_eq!(freed.get(ME.id).unwrap().key, ME);
    let before = quorum.describe(at(1)).voters[0].log_end;
    quorum.step(Input::Written, at(1)).unwrap();
    assert_eq!(quorum.describe(at(1)).voters[0].log_end, before.plus(2));
    assert_eq!(quorum.voters(), &VoterSource::Log(freed.clone()));
    assert_eq!(quorum.change_voters(VoterChange::Free), Err(VoterChangeError::Free));
}

#[test]
fn a_voter_whose_removal_may_not_be_committed_stands_also_after_a_start() {
    let (all, left) = (VoterSource::Log(voters(&[1, 2, 3])), VoterSource::Log(voters(&[2, 3])));
    let stands = |before| {
        let start = Start { before, ..start(left.clone(), 1, 9) };
        let mut quorum = Quorum::new(config(), start).unwrap();
        quorum.step(Input::Start, at(0)).unwrap();
        let actions = quorum.step(Input::Tick, at(10_000)).unwrap();
        actions.iter().any(|action| matches!(action, Action::Ask(_)))
    };
    assert!(stands(Some((Offset(8), all))));
    assert!(!stands(None), "it is no voter");
}

#[test]
fn a_voter_stands_though_others_still_name_a_leader_that_votes_no_longer() {
    let voter = |id: i32| Voter {
        key: ReplicaKey { id: BrokerId(id), directory_id: Uuid::from_u128(id as u128) },
        endpoints: vec![Endpoint { listener: "C".into(), host: "localhost".into(), port: 9093 }],
        kraft_versions: (0, 1),
    };
    let voters = VoterSource::Log(VoterSet::new([voter(1), voter(2)]));
    let config = QuorumConfig { replica: voter(1).key, ..config() };
    let (epoch, leader) = (LeaderEpoch(4), Some(BrokerId(3)));
    let quorum_state = QuorumState { epoch, leader, voted: None };
    let start = Start { quorum_state, log_end: Offset(9), last_epoch: epoch, voters, before: None };
    let mut quorum = Quorum::new(config, start).unwrap();
    quorum.step(Input::Start, at(0)).unwrap();
    let answer = Fetched {
        error: ErrorCode::NotLeaderOrFollower,
        leader,
        epoch,
        address: None,
        high_watermark: Offset::NONE,
        place: FetchPlace::Here,
    };
    let mut stands = |millis| {
        if let Some(order) = quorum.fetch_due(at(millis)) {
            quorum.fetched(order.number, &answer, at(millis));
        }
        let actions = quorum.step(Input::Tick, at(millis)).unwrap();
        actions.iter().any(|action| matches!(action, Action::Ask(_)))
    };
    assert!((0..2500).any(&mut stands));
}

#[test]
fn a_candidate_that_lacks_records_keeps_nobody_from_standing() {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3])), 4, 9);
    quorum.step(Input::Start, at(0)).unwrap();
    let stood = (0..3000_u64).find(|millis| {
        if millis.is_multiple_of(200) {
            // It begins an epoch each time, and has too little to win it.
            let epoch = LeaderEpoch(5 + (millis / 200) as i32);
            let request = VoteRequest { epoch, log_end: Offset(1), ..vote(0, 4) };
            let answers = quorum.step(Input::Vote(request), at(*millis)).unwrap();
            let is_refused =
                |a: &Action| matches!(a, Action::Vote(VoteAnswer { granted: false, .. }));
            assert!(answers.iter().any(is_refused), "{answers:?}");
        }
        let actions = quorum.step(Input::Tick, at(*millis)).unwrap();
        actions.iter().any(|action| matches!(action, Action::Ask(_)))
    });
    assert!(stood.is_some_and(|millis| millis < 1000), "{stood:?}");
}

#[test]
fn a_leader_that_leads_no_longer_is_not_asked_for_ever() {
    let address = |port| Address { host: "localhost".into(), port };
    let config = QuorumConfig {
        is_controller: false,
        servers: vec![address(9001), address(9002)],
        ..config()
    };
    let start = start(VoterSource::Log(VoterSet::default()), 4, 9);
    let mut quorum = Quorum::new(config, start).unwrap();
    quorum.step(Input::Start, at(0)).unwrap();
    let mut asked = Vec::new();
    for round in 0..6 {
        let order = quorum.fetch_due(at(round * 100)).unwrap();
        asked.push(order.to.port);
        // The first one says that it leads, and then that it does not.
        let leader = (round == 0).then_some(BrokerId(1));
        let answer = Fetched {
            error: ErrorCode::NotLeaderOrFollower,
            leader,
            epoch: LeaderEpoch(4),
            address: leader.map(|_| order.to.clone()),
            high_watermark: Offset::NONE,
            place: FetchPlace::Here,
        };
        quorum.fetched(order.number, &answer, at(round * 100));
    }
    assert!(asked.contains(&9001) && asked.contains(&9002), "{asked:?}");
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
    let order = quorum.fetch_due(at(0)).unwrap();
    let snapshot = SnapshotKey { end: Offset(99), epoch };
    let response = Fetched {
        error: ErrorCode::None,
        leader: Some(BrokerId(7)),
        epoch,
        address: None,
        high_watermark: Offset(100),
        place: FetchPlace::Snapshot(snapshot),
    };
    assert_eq!(quorum.fetched(order.number, &response, at(1)).1, crate::Follow::Load(snapshot));
    assert_eq!(quorum.leader_address(), Some((order.to, epoch)));
}

#[test]
fn a_controller_in_an_older_epoch_is_not_the_only_one_asked() {
    let mut quorum = observer();
    let response = Fetched {
        error: ErrorCode::UnknownLeaderEpoch,
        leader: None,
        epoch: LeaderEpoch(3),
        address: None,
        high_watermark: Offset::NONE,
        place: FetchPlace::Here,
    };
    let ports = [60_000, 60_100].map(|millis| {
        let order = quorum.fetch_due(at(millis)).unwrap();
        quorum.fetched(order.number, &response, at(millis));
        order.to.port
    });
    assert_ne!(ports[0], ports[1]);
}

#[test]
fn a_fetch_goes_on_where_the_logs_agree() {
    let key = |end, epoch| SnapshotKey { end: Offset(end), epoch: LeaderEpoch(epoch) };
    let diverging = |epoch, end| FetchPlace::Diverging(LeaderEpoch(epoch), Offset(end));
    let bootstrap = Some(key(0, 0));
    let (old, new) = (Some(key(100, 3)), Some(key(200, 5)));
    // Offset and last epoch of the follower; log start, snapshots, end of that epoch; what follows.
    for (offset, last_epoch, start, earliest, latest, end_of_epoch, want) in [
        (0, 0, 0, bootstrap, bootstrap, (0, 0), FetchPlace::Here),
        (0, 0, 0, None, None, (0, 0), FetchPlace::Here),
        (7, 3, 0, bootstrap, bootstrap, (3, 50), FetchPlace::Here),
        (51, 3, 0, bootstrap, bootstrap, (3, 50), diverging(3, 50)),
        (50, 0, 0, bootstrap, bootstrap, (0, 0), diverging(0, 0)),
        (50, 4, 0, bootstrap, bootstrap, (3, 50), diverging(3, 50)),
        (0, 0, 100, old, new, (0, 100), FetchPlace::Snapshot(key(200, 5))),
        (99, 3, 100, old, new, (3, 150), FetchPlace::Snapshot(key(200, 5))),
        (100, 2, 100, old, new, (2, 100), FetchPlace::Snapshot(key(200, 5))),
        (120, 2, 100, old, new, (2, 100), FetchPlace::Snapshot(key(200, 5))),
        (100, 3, 100, old, new, (3, 150), FetchPlace::Here),
        (100, 3, 100, old, new, (3, 100), FetchPlace::Here),
        (150, 4, 100, old, new, (4, 180), FetchPlace::Here),
    ] {
        let (epoch, end) = end_of_epoch;
        let facts = LogFacts {
            log_start: Offset(start),
            earliest,
            latest,
            end_of_epoch: (LeaderEpoch(epoch), Offset(end)),
        };
        let place = FetchPlace::of(Offset(offset), LeaderEpoch(last_epoch), &facts);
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
    quorum.observe(ReplicaKey { id: BrokerId(-1), ..STRANGER }, Offset(1), at(0));
    assert_eq!(described(&quorum, 0), [], "neither the leader nor a consumer observes");
    quorum.observe(STRANGER, Offset(1), at(10));
    assert_eq!(described(&quorum, 10), [(70, 1, 1_000_010, -1)]);
    assert!(!quorum.is_caught_up(STRANGER, at(10)));
    quorum.observe(STRANGER, Offset(3), at(20));
    assert_eq!(described(&quorum, 20), [(70, 3, 1_000_020, 1_000_020)]);
    assert!(quorum.is_caught_up(STRANGER, at(20)));
    // It lags behind what is new and has what was there at its last fetch.
    quorum.step(append(5, 1), at(25)).unwrap();
    quorum.observe(STRANGER, Offset(3), at(30));
    assert_eq!(described(&quorum, 30), [(70, 3, 1_000_030, 1_000_020)]);
    assert_eq!(described(&quorum, 30 + 299_999).len(), 1);
    assert_eq!(described(&quorum, 30 + 300_000), []);
}

#[test]
fn the_observer_that_fetched_longest_ago_is_forgotten_first() {
    let mut quorum = leader();
    let key = |id: i32| ReplicaKey { id: BrokerId(id), directory_id: Uuid::from_u128(5) };
    for id in 0..=OBSERVERS_MAX as i32 {
        quorum.observe(key(id + 100), Offset(0), at(id as u64));
    }
    let observers = quorum.describe(at(2000)).observers;
    assert_eq!(observers.len(), OBSERVERS_MAX);
    assert_eq!(observers[0].key, key(101));
}

fn claim_of(leader: i32, epoch: LeaderEpoch) -> Input {
    Input::Claim(Claim { leader: BrokerId(leader), epoch, address: None, meant: None })
}

/// One of three voters that has received a fetch response from leader 2, and the number of that fetch.
fn follower(place: FetchPlace) -> (Quorum, u64) {
    let mut quorum = quorum(VoterSource::Log(voters(&[1, 2, 3])), 4, 9);
    let epoch = LeaderEpoch(4);
    quorum.step(Input::Start, at(0)).unwrap();
    quorum.step(claim_of(2, epoch), at(0)).unwrap();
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
    for claim in [claim_of(2, LeaderEpoch(4)), claim_of(3, LeaderEpoch(5))] {
        let (mut quorum, _) = follower(FetchPlace::Here);
        quorum.followed((Offset(12), LeaderEpoch(4), 10), Offset(9), at(1));
        quorum.step(claim, at(2)).unwrap();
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
        follower(FetchPlace::Snapshot(SnapshotKey { end: Offset(99), epoch }));
    quorum.step(claim_of(2, epoch), at(500)).unwrap();
    for ms in (1000..10_000).step_by(1000) {
        assert!(quorum.snapshot_progressed(number, at(ms)));
        assert_eq!(quorum.step(Input::Tick, at(ms + 999)), Ok(vec![]), "no election");
    }
}

#[test]
fn a_new_leader_does_not_revive_a_voter_whose_log_failed() {
    let (mut quorum, _) = follower(FetchPlace::Here);
    quorum.step(Input::LogFailed, at(1)).unwrap();
    quorum.step(claim_of(3, LeaderEpoch(5)), at(2)).unwrap();
    assert_eq!(quorum.fetch_due(at(3)), None);
    assert_eq!(quorum.step(Input::Tick, at(60_000)), Ok(vec![]));
}

#[test]
fn a_voter_with_an_empty_log_lets_the_intact_voters_decide_first() {
    let mut quorum = quorum(VoterSource::Static(voters(&[1, 2, 3])), 0, 0);
    quorum.step(Input::Start, at(0)).unwrap();
    for (ms, want) in [(1000, false), (5999, false), (6000, true)] {
        let actions = quorum.step(Input::Vote(vote(5, 4)), at(ms)).unwrap();
        let granted = matches!(actions.last(), Some(Action::Vote(answer)) if answer.granted);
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
                Action::Ask(order) if order.to.id == from => Some(order.number),
                _ => None,
            });
        let candidate = ReplicaKey { id: from, ..ME };
        let request = VoteRequest { candidate, pre_vote: true, ..vote(4, 4) };
        quorum.step(Input::Vote(request), at(2001)).unwrap();
        let said = Some(Said { leader: None, address: None, epoch, granted: true });
        let granted = Answer { number: number.unwrap(), from, said };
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
        place: FetchPlace::Here,
    };
    let number = quorum.fetch_due(at(0)).unwrap().number;
    quorum.fetched(number, &redirect, at(0));
    let number = quorum.fetch_due(at(100)).unwrap().number;
    quorum.fetch_failed(number, FetchFailure::Other, at(2100));
    let returns_at = (2200..4000).step_by(100).find(|millis| {
        let order = quorum.fetch_due(at(*millis)).unwrap();
        quorum.fetched(order.number, &redirect, at(*millis));
        order.to.port == 9002
    });
    assert!(returns_at.is_some_and(|millis| (3100..=3200).contains(&millis)), "{returns_at:?}");
}
