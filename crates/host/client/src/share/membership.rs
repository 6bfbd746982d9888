//! Membership in a share group, through ShareGroupHeartbeat.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ottla_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_protocol::{ByteString, ErrorCode};

use super::{PartitionId, ShareSettings};
use crate::failure::{Failure, Outcome, check};
use crate::requests::Requests;
use crate::{Cluster, Connection, Coordinator, RETRY_PAUSE, is_retriable};

/// The member epochs that join and leave the group.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The longest heartbeat interval of a member without partitions. The first assignment follows the join as
/// soon as the coordinator has initialized the partitions.
const UNASSIGNED_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member tries to leave. Otherwise the coordinator removes it after the session timeout.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Membership {
    /// The member id, which a share consumer generates itself and keeps when it rejoins.
    pub(super) id: ByteString,
    pub(super) assignment: BTreeSet<PartitionId>,
    epoch: i32,
    /// `None` before the first heartbeat, and while one is in flight.
    link: Option<Link>,
    /// The heartbeat in flight, by its start.
    heartbeat: Requests<Instant, (Link, Outcome<ShareGroupHeartbeatResponse>)>,
    next_heartbeat: Instant,
    /// The start of the current run of failed heartbeats.
    failing_since: Option<Instant>,
}

/// The heartbeats' own connections, so that they run beside the fetches.
#[derive(Debug)]
struct Link {
    cluster: Cluster,
    coordinator: Option<Connection>,
}

impl Membership {
    pub(super) fn new() -> Outcome<Self> {
        Ok(Self {
            id: crate::random_id()?,
            assignment: BTreeSet::new(),
            epoch: JOIN_EPOCH,
            link: None,
            heartbeat: Requests::default(),
            next_heartbeat: Instant::now(),
            failing_since: None,
        })
    }

    /// Starts a heartbeat if one is due.
    pub(super) fn send_heartbeat(&mut self, cluster: &Cluster, settings: &ShareSettings) {
        if self.heartbeat.is_empty() && Instant::now() >= self.next_heartbeat {
            let (mut link, request, settings) =
                (self.take_link(cluster), self.request(settings, self.epoch), settings.clone());
            self.heartbeat.insert(Instant::now(), async move {
                let response = link.call(&settings, &request).await;
                (link, response)
            });
        }
    }

    fn take_link(&mut self, cluster: &Cluster) -> Link {
        self.link.take().unwrap_or_else(|| Link { cluster: cluster.fork(), coordinator: None })
    }

    /// Waits for the heartbeat in flight, and can be cancelled without loss. Returns a failure that the next heartbeat
    /// retries as `Ok(Some)`.
    pub(super) async fn receive_heartbeat(&mut self) -> Outcome<Option<Failure>> {
        let Some((started, (link, response))) = self.heartbeat.completed().await.pop() else {
            return Ok(None);
        };
        let timeout = self.link.insert(link).cluster.target.timeout;
        match response {
            Ok(response) => self.accept(response),
            Err(failure) if is_fenced(&failure) => {
                self.epoch = JOIN_EPOCH;
                self.assignment.clear();
            }
            Err(failure) => {
                let failing_for = self.failing_since.get_or_insert(started).elapsed();
                if !is_retriable(&failure) || failing_for >= timeout {
                    return Err(failure);
                }
                self.next_heartbeat = Instant::now() + RETRY_PAUSE;
                // A coordinator that is still loading is normal on a new cluster.
                return Ok(matches!(failure, Failure::Unreachable(_)).then_some(failure));
            }
        }
        Ok(None)
    }

    fn accept(&mut self, response: ShareGroupHeartbeatResponse) {
        self.failing_since = None;
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assignment = topics
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
                .collect();
        }
        let mut interval =
            Duration::from_millis(response.heartbeat_interval_ms.try_into().unwrap_or(0));
        if self.assignment.is_empty() {
            interval = interval.min(UNASSIGNED_INTERVAL);
        }
        self.next_heartbeat = Instant::now() + interval;
    }

    /// Leaves the group, so that it does not wait for the session timeout.
    pub(super) async fn leave(
        mut self,
        cluster: &mut Cluster,
        settings: &ShareSettings,
    ) -> Outcome {
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        if self.epoch == JOIN_EPOCH && !self.heartbeat.is_empty() {
            // If this join fails, there is nothing to leave.
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.receive_heartbeat()).await;
        }
        if self.epoch == JOIN_EPOCH {
            return Ok(());
        }
        let (mut link, request) = (self.take_link(cluster), self.request(settings, LEAVE_EPOCH));
        let leave = async || link.call(settings, &request).await;
        match crate::retry_until(deadline, leave).await {
            Err(failure) if !is_fenced(&failure) => Err(failure),
            _ => Ok(()),
        }
    }

    fn request(&self, settings: &ShareSettings, member_epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: settings.group.as_str().into(),
            member_id: self.id.clone(),
            member_epoch,
            rack_id: settings.rack.as_deref().map(Into::into),
            subscribed_topic_names: (member_epoch == JOIN_EPOCH)
                .then(|| vec![settings.topic.as_str().into()]),
            ..Default::default()
        }
    }
}

impl Link {
    /// Sends one heartbeat. After a failure, the next one looks the coordinator up again.
    async fn call(
        &mut self,
        settings: &ShareSettings,
        request: &ShareGroupHeartbeatRequest,
    ) -> Outcome<ShareGroupHeartbeatResponse> {
        let mut connection = match self.coordinator.take().filter(|it| !it.is_closed()) {
            Some(connection) => connection,
            None => connect(&mut self.cluster, settings).await?,
        };
        let response = connection.call(request, i16::MAX).await?;
        let what = format_args!("heartbeat to share group {} failed", settings.group);
        check(what, response.error_code, response.error_message.as_deref())?;
        self.coordinator = Some(connection);
        Ok(response)
    }
}

/// Finds the group's coordinator and connects to it.
async fn connect(cluster: &mut Cluster, settings: &ShareSettings) -> Outcome<Connection> {
    // Refresh the brokers' addresses: the coordinator may have restarted at another one.
    cluster.metadata(Some(&[])).await?;
    cluster.invalidate_coordinator(Coordinator::Group, &settings.group);
    let id = cluster.coordinator(Coordinator::Group, &settings.group).await?;
    let address = cluster.nodes.get(&id).ok_or_else(|| cluster.broker_not_found(id))?;
    settings.connect(&cluster.target, address).await
}

/// Whether the coordinator no longer knows the member at its epoch.
fn is_fenced(failure: &Failure) -> bool {
    matches!(failure.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch))
}
