//! The workload of a consumer group (KIP-848): many members that only heartbeat.

use std::fmt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytestring::ByteString;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use crate::client::{BACKOFF, BenchError, BrokerClient, RETRIES_MAX, is_retriable, refuse};
use crate::meter::cpu_seconds;
use crate::report::{Row, quantile};

const HEARTBEAT: i16 = 1;
/// The coordinator type of groups in FindCoordinator.
const GROUPS: i8 = 0;
/// Within this time the members have to revoke partitions, in milliseconds.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// Rounds in which the assignment has to reach every member.
const ROUNDS_MAX: u32 = 1_000;

/// What the table of the turns shows.
pub(crate) const ROWS: [Row<Results>; 4] = [
    ("until all have partitions, s", |f| Some(f.settled_seconds)),
    ("CPU until then, s", |f| f.settled_cpu_seconds),
    ("CPU per heartbeat, us", |f| f.cpu_us),
    ("heartbeat p99, ms", |f| Some(f.p99_ms)),
];

/// The measurements of one run against one broker.
#[derive(Debug)]
pub(crate) struct Results {
    /// From the first member's join until each knows its partitions.
    settled_seconds: f64,
    /// CPU of the broker in that time.
    settled_cpu_seconds: Option<f64>,
    /// Heartbeats per second after it.
    per_second: f64,
    /// CPU of the broker for each, in microseconds.
    cpu_us: Option<f64>,
    /// 99 % are answered within this time.
    p99_ms: f64,
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "settled after {:.2} s", self.settled_seconds)?;
        if let Some(cpu) = self.settled_cpu_seconds {
            write!(f, " ({cpu:.2} s CPU)")?;
        }
        write!(f, ", then {:.0} heartbeats/s", self.per_second)?;
        if let Some(cpu) = self.cpu_us {
            write!(f, ", {cpu:.0} us CPU each")?;
        }
        write!(f, ", p99 {:.2} ms", self.p99_ms)
    }
}

/// One turn of one broker.
pub(crate) struct Plan<'a> {
    pub(crate) address: &'a str,
    pub(crate) pids: &'a [u32],
    pub(crate) members: usize,
    pub(crate) partitions: i32,
    pub(crate) seconds: u64,
}

struct Member {
    id: ByteString,
    epoch: i32,
    /// The assignment that the next heartbeat has to confirm.
    told: Option<Vec<TopicPartitions>>,
    partitions: usize,
}

/// Runs one turn with a topic and a group of its own.
pub(crate) async fn run(plan: &Plan<'_>) -> Result<Results, BenchError> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let name = format!("ottla-bench-{}-{}", std::process::id(), since.as_millis());
    let mut caller = BrokerClient::connect(plan.address).await?;
    caller.create_topic(&name, plan.partitions).await?;
    caller.find_coordinator(GROUPS, &name).await?;
    let name = ByteString::from(name);
    let mut members: Vec<Member> = (0..plan.members)
        .map(|number| Member {
            id: format!("member-{number}").into(),
            epoch: 0,
            told: Some(Vec::new()),
            partitions: 0,
        })
        .collect();

    let (cpu, begun) = (cpu_seconds(plan.pids)?, Instant::now());
    settle(&mut caller, &name, &mut members, plan.partitions).await?;
    let settled_seconds = begun.elapsed().as_secs_f64();
    let settled_cpu = cpu_seconds(plan.pids)? - cpu;

    let (cpu, begun) = (cpu_seconds(plan.pids)?, Instant::now());
    let mut times = Vec::new();
    while begun.elapsed() < Duration::from_secs(plan.seconds) {
        for member in &mut members {
            let sent = Instant::now();
            heartbeat(&mut caller, &name, member).await?;
            times.push(sent.elapsed());
        }
    }
    let cpu = cpu_seconds(plan.pids)? - cpu;
    let per_second = times.len() as f64 / begun.elapsed().as_secs_f64();
    times.sort_unstable();

    for member in &mut members {
        member.epoch = LEAVES;
        heartbeat(&mut caller, &name, member).await?;
    }
    caller.delete_topic(&name).await?;
    let measured = !plan.pids.is_empty();
    Ok(Results {
        settled_seconds,
        settled_cpu_seconds: measured.then_some(settled_cpu),
        per_second,
        cpu_us: measured.then(|| cpu * 1e6 / times.len().max(1) as f64),
        p99_ms: quantile(&times, 990),
    })
}

/// The epoch with which a member leaves.
const LEAVES: i32 = -1;

/// Heartbeats until all partitions are given out and every member has confirmed its own.
async fn settle(
    caller: &mut BrokerClient,
    name: &ByteString,
    members: &mut [Member],
    partitions: i32,
) -> Result<(), BenchError> {
    for _ in 0..ROUNDS_MAX {
        for member in &mut *members {
            heartbeat(caller, name, member).await?;
        }
        let given: usize = members.iter().map(|member| member.partitions).sum();
        let epoch = members.first().map(|member| member.epoch);
        let alike = members.iter().all(|member| Some(member.epoch) == epoch);
        let confirmed = members.iter().all(|member| member.told.is_none());
        // The first member has all for a moment.
        let shared = members.iter().filter(|member| member.partitions > 0).count();
        let shared = shared == members.len().min(usize::try_from(partitions).unwrap_or(0));
        if alike && confirmed && shared && usize::try_from(partitions) == Ok(given) {
            return Ok(());
        }
        // The coordinators assign at most every so often; members ask every few seconds.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err(BenchError::Incomplete("ConsumerGroupHeartbeat"))
}

async fn heartbeat(
    caller: &mut BrokerClient,
    name: &ByteString,
    member: &mut Member,
) -> Result<(), BenchError> {
    let joins = member.epoch == 0;
    let request = ConsumerGroupHeartbeatRequest {
        group_id: name.clone(),
        member_id: member.id.clone(),
        member_epoch: member.epoch,
        rebalance_timeout_ms: if joins { REBALANCE_TIMEOUT_MS } else { -1 },
        subscribed_topic_names: joins.then(|| vec![name.clone()]),
        topic_partitions: member.told.take(),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let mut answer: ConsumerGroupHeartbeatResponse = caller.call(HEARTBEAT, &request).await?;
    // A broker may name itself as coordinator before it is one.
    for _ in 0..RETRIES_MAX {
        if !is_retriable(answer.error_code) {
            break;
        }
        tokio::time::sleep(BACKOFF).await;
        answer = caller.call(HEARTBEAT, &request).await?;
    }
    refuse("ConsumerGroupHeartbeat", answer.error_code)?;
    member.epoch = answer.member_epoch;
    if let Some(assignment) = answer.assignment {
        let topics = assignment.topic_partitions.into_iter();
        let told: Vec<_> = topics
            .map(|topic| TopicPartitions {
                topic_id: topic.topic_id,
                partitions: topic.partitions,
                ..TopicPartitions::default()
            })
            .collect();
        member.partitions = told.iter().map(|topic| topic.partitions.len()).sum();
        member.told = Some(told);
    }
    Ok(())
}
