//! Runs the share session of each leader independently, so that an idle or silent one delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::ByteString;
use ottla_protocol::messages::ShareFetchResponse;

use super::delivery::Acknowledgements;
use super::session::Session;
use super::{METADATA_PAUSE, PartitionId, ShareSettings};
use crate::failure::{Failure, Outcome};
use crate::requests::Requests;
use crate::{Address, Target};

/// How long a leader waits for records.
const WAIT: Duration = Duration::from_millis(500);
/// How long closing waits for a leader without unacknowledged records. Closing the connection ends its session too.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// The sessions without a request in flight. A session that fails is dropped.
    sessions: BTreeMap<Address, Session>,
    requests: Requests<Address, (Option<Session>, Response)>,
    /// The leaders whose request is an acknowledgement.
    acknowledging: BTreeSet<Address>,
    /// The responses that wait for their delivery.
    pub(super) fetched: BTreeMap<Address, Outcome<ShareFetchResponse>>,
    /// The failed acknowledgements that are not yet reported.
    pub(super) lost: Vec<Failure>,
}

enum Response {
    Fetched(Outcome<ShareFetchResponse>),
    Acknowledged(Vec<Failure>),
    Closed,
}

impl Leaders {
    /// Starts a ShareFetch at each idle leader in `routes`, and closes the other idle sessions.
    pub(super) fn fetch(
        &mut self,
        routes: BTreeMap<Address, BTreeSet<PartitionId>>,
        target: &Target,
        settings: &ShareSettings,
        member: &ByteString,
    ) {
        for (leader, partitions) in routes {
            if self.requests.contains(&leader) || self.fetched.contains_key(&leader) {
                continue;
            }
            let (session, address) = (self.sessions.remove(&leader), leader.clone());
            let (target, settings, member) = (target.clone(), settings.clone(), member.clone());
            let fetch = async move {
                let mut session = match session {
                    Some(session) => session,
                    None => Session::new(
                        settings.connect(&target, &address).await?,
                        &settings.group,
                        &member,
                    ),
                };
                let response = session.fetch(partitions, &settings, WAIT).await?;
                if has_only_errors(&response) {
                    tokio::time::sleep(METADATA_PAUSE).await;
                }
                Outcome::Ok((session, response))
            };
            self.requests.insert(leader, async move {
                match fetch.await {
                    Ok((session, response)) => (Some(session), Response::Fetched(Ok(response))),
                    Err(failure) => {
                        tokio::time::sleep(METADATA_PAUSE).await;
                        (None, Response::Fetched(Err(failure)))
                    }
                }
            });
        }
        self.close_idle();
    }

    /// Starts an acknowledgement at the leader that delivered the records. It cannot be retried elsewhere: a new leader
    /// or session does not know the acquisition, and delivers the records again.
    pub(super) fn acknowledge(
        &mut self,
        leader: Address,
        partitions: BTreeMap<PartitionId, Acknowledgements>,
        topic: String,
    ) {
        let Some(mut session) = self.sessions.remove(&leader) else { return };
        self.acknowledging.insert(leader.clone());
        self.requests.insert(leader, async move {
            match session.acknowledge(partitions, &topic).await {
                Ok(failures) => (Some(session), Response::Acknowledged(failures)),
                Err(failure) => (None, Response::Acknowledged(vec![failure])),
            }
        });
    }

    /// Waits for the next responses. It can be cancelled without loss.
    pub(super) async fn receive(&mut self) {
        for (leader, (session, response)) in self.requests.completed().await {
            self.acknowledging.remove(&leader);
            self.sessions.extend(session.map(|it| (leader.clone(), it)));
            match response {
                Response::Fetched(response) => _ = self.fetched.insert(leader, response),
                Response::Acknowledged(failures) => {
                    self.lost.extend(failures.iter().map(|failure| {
                        Failure::Failed(format!(
                            "failed to acknowledge records, which may be delivered again: {failure}"
                        ))
                    }));
                }
                Response::Closed => {}
            }
        }
    }

    /// Waits for the acknowledgements at some leaders.
    pub(super) async fn await_acknowledgements(&mut self, leaders: &BTreeSet<Address>) {
        while !self.acknowledging.is_disjoint(leaders) {
            self.receive().await;
        }
    }

    /// Closes all sessions. Fails if an acknowledgement was lost.
    pub(super) async fn close(mut self) -> Outcome {
        self.await_acknowledgements(&self.acknowledging.clone()).await;
        let closing = async {
            loop {
                self.fetched.clear();
                self.close_idle();
                if self.requests.is_empty() {
                    break;
                }
                self.receive().await;
            }
        };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, closing).await;
        self.lost.pop().map_or(Ok(()), Err)
    }

    fn close_idle(&mut self) {
        for (leader, session) in
            self.sessions.extract_if(.., |leader, _| !self.fetched.contains_key(leader))
        {
            self.requests.insert(leader, async move {
                session.close().await;
                (None, Response::Closed)
            });
        }
    }
}

/// Whether a response has a partition error and no records. A leader sends that without waiting.
fn has_only_errors(response: &ShareFetchResponse) -> bool {
    let parts = || response.responses.iter().flat_map(|topic| &topic.partitions);
    parts().any(|part| part.error_code != 0) && parts().all(|part| part.acquired_records.is_empty())
}
