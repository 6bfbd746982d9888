//! Reads the committed records of one partition as digests, across leader changes and retention.

use std::collections::VecDeque;
use std::time::Instant;

use ottla_client::failure::{Outcome, failed};
use ottla_client::{Cluster, TopicPartition, retry_until};
use ottla_protocol::ErrorCode;
use ottla_protocol::records::Record;

use super::comparison::Digest;
use crate::batches::fetch_records;
use crate::layout::Leader;
use crate::offsets::{self, Bound};

pub(super) struct Reader<'a> {
    cluster: &'a mut Cluster,
    name: &'a TopicPartition,
    leader: Option<Leader>,
    fetched: VecDeque<Digest>,
    next: i64,
    /// Where reading began, or continued after retention had overtaken it.
    pub(super) log_start: i64,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(
        cluster: &'a mut Cluster,
        name: &'a TopicPartition,
        leader: Option<Leader>,
    ) -> Self {
        Self { cluster, name, leader, fetched: VecDeque::new(), next: 0, log_start: 0 }
    }

    pub(super) fn seek(&mut self, offset: i64) {
        self.fetched.clear();
        (self.next, self.log_start) = (offset, offset);
    }

    pub(super) async fn offset(&mut self, bound: Bound) -> Outcome<i64> {
        let name = self.name;
        self.at_leader(async |cluster, leader| {
            offsets::list(cluster, [(name.clone(), leader)], bound).await.get(name)
        })
        .await
    }

    /// The next record below `end`.
    pub(super) async fn peek(&mut self, end: i64) -> Outcome<Option<Digest>> {
        while self.fetched.is_empty() && self.next < end {
            let (from, deadline) = (self.next, self.cluster.deadline());
            while self.next == from {
                if Instant::now() > deadline {
                    return Err(failed(format_args!(
                        "a broker returns no record at offset {from}"
                    )));
                }
                self.fetch().await?;
            }
        }
        Ok(self.fetched.front().copied().filter(|record| record.offset < end))
    }

    /// Takes the next record if it has this offset.
    pub(super) fn take(&mut self, offset: i64) -> Option<Digest> {
        self.fetched.pop_front_if(|record| record.offset == offset)
    }

    async fn fetch(&mut self) -> Outcome {
        let (name, from, mut fetched) = (self.name, self.next, VecDeque::new());
        let mut keep = |record: &Record<'_>| {
            fetched.push_back(Digest::new(record));
            Ok(())
        };
        match self
            .at_leader(async |cluster, leader| {
                fetch_records(cluster, name, leader, from, &mut keep).await
            })
            .await
        {
            Ok(next) => (self.next, self.fetched) = (next, fetched),
            Err(failure) if failure.code() == Some(ErrorCode::OffsetOutOfRange) => {
                let start = self.offset(Bound::LogStart).await?;
                self.seek(Some(start).filter(|start| *start > from).ok_or(failure)?);
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    async fn at_leader(
        &mut self,
        mut call: impl AsyncFnMut(&mut Cluster, Leader) -> Outcome<i64>,
    ) -> Outcome<i64> {
        retry_until(self.cluster.deadline(), async || {
            let leader = match self.leader.take() {
                Some(leader) => leader,
                None => Leader::find(self.cluster, self.name).await?.1,
            };
            call(self.cluster, leader).await.inspect(|_| self.leader = Some(leader))
        })
        .await
    }
}
