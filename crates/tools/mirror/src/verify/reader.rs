//! Reads the committed records of one partition as digests, across leader changes and retention.

use std::collections::VecDeque;
use std::time::Instant;

use ottla_client::failure::{Outcome, failed};
use ottla_client::{Cluster, TopicPartition, retry_until};
use ottla_protocol::ErrorCode;
use ottla_protocol::records::{BATCH_HEADER_LEN, Record};

use super::comparison::{Digest, Missing};
use crate::batches::{Fetched, fetch, for_each_batch};
use crate::layout::Leader;
use crate::offsets::{self, Bound};

type Visitor<'a> = &'a mut dyn FnMut(&Fetched<'_>) -> Outcome;

pub(super) struct Reader<'a> {
    cluster: &'a mut Cluster,
    name: &'a TopicPartition,
    leader: Option<Leader>,
    fetched: VecDeque<Digest>,
    next: i64,
    /// Where reading began, or continued after retention had overtaken it.
    pub(super) log_start: i64,
    /// The stored size of the batches that were read. Each gap counts as an empty batch, which a broker omits.
    pub(super) read_bytes: u64,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(
        cluster: &'a mut Cluster,
        name: &'a TopicPartition,
        leader: Option<Leader>,
    ) -> Self {
        Self {
            cluster,
            name,
            leader,
            fetched: VecDeque::new(),
            next: 0,
            log_start: 0,
            read_bytes: 0,
        }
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
            let mut fetched = VecDeque::new();
            let mut keep = |record: &Record<'_>| {
                fetched.push_back(Digest::new(record));
                Ok(())
            };
            self.advance(end, &mut |batch| batch.visit_committed(&mut keep)).await?;
            self.fetched = fetched;
        }
        Ok(self.fetched.front().copied().filter(|record| record.offset < end))
    }

    /// Takes the next record if it has this offset.
    pub(super) fn take(&mut self, offset: i64) -> Option<Digest> {
        self.fetched.pop_front_if(|record| record.offset == offset)
    }

    /// Reads on for the records below `end` that have replaced the missing ones.
    pub(super) async fn find_replacements(&mut self, missing: &mut Missing, end: i64) -> Outcome {
        if !missing.is_empty() {
            let end = self.offset(Bound::LastStable).await?.min(end);
            while !missing.is_empty()
                && let Some(record) = self.peek(end).await?
            {
                self.take(record.offset);
                missing.on_present(&record);
            }
        }
        Ok(())
    }

    /// Visits the batches of the next fetch, which may pass `end`. Returns false if reading had reached `end`.
    pub(super) async fn advance(&mut self, end: i64, visit: Visitor<'_>) -> Outcome<bool> {
        let (from, deadline) = (self.next, self.cluster.deadline());
        while self.next == from && from < end {
            if Instant::now() > deadline {
                return Err(failed(format_args!("a broker returns no record at offset {from}")));
            }
            self.fetch(visit).await?;
        }
        Ok(from < end)
    }

    async fn fetch(&mut self, visit: Visitor<'_>) -> Outcome {
        let (name, from) = (self.name, self.next);
        match self.at_leader(async |cluster, leader| fetch(cluster, name, leader, from).await).await
        {
            Ok(data) => {
                self.next = for_each_batch(&data, from, &mut |fetched| {
                    let has_gap = fetched.offsets.start < fetched.batch.header().base_offset.0;
                    let omitted = if has_gap { BATCH_HEADER_LEN } else { 0 };
                    self.read_bytes += (fetched.batch.size() + omitted) as u64;
                    visit(&fetched)
                })?;
            }
            Err(failure) if failure.code() == Some(ErrorCode::OffsetOutOfRange) => {
                let start = self.offset(Bound::LogStart).await?;
                let was_overtaken_by_retention = start > from;
                if !was_overtaken_by_retention {
                    return Err(failure);
                }
                self.seek(start);
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    async fn at_leader<T>(
        &mut self,
        mut call: impl AsyncFnMut(&mut Cluster, Leader) -> Outcome<T>,
    ) -> Outcome<T> {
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
