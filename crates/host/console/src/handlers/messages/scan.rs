//! Shared by forward and backward scans: the limits of a request, its results, and fetching.

use std::collections::BTreeMap;

use ottla_client::admin::offsets::IsolationLevel;
use ottla_protocol::ids::Monotonic;
use ottla_schema::records::Clock;

use super::batches;
use super::rows::{Row, RowBuilder};
use super::source::{Fetched, Source};
use crate::budget::PAGE_BYTES_MAX;
use crate::error::ApiError;
use crate::handlers::Handled;

/// The maximum number of partitions in one Fetch.
pub(super) const FETCH_PARTITIONS_MAX: usize = 128;

/// The limits of one request. A request that has not advanced its cursor yet ignores those on scanning.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) rows: usize,
    /// The approximate size of a response, which ends after the row that crosses this limit.
    pub(super) bytes: usize,
    /// The number of scanned records after which a request ends.
    pub(super) scanned: usize,
    pub(super) time_ms: i64,
}

/// One request's pass over a topic.
pub(super) struct Scan<'a, S> {
    source: S,
    pub(super) builder: RowBuilder<'a>,
    pub(super) isolation: IsolationLevel,
    pub(super) limits: Limits,
    clock: Clock<'a>,
    started: Monotonic,
    /// Whether the client has disconnected. A scan of local partitions may never yield, so it has to check.
    pub(super) is_cancelled: &'a dyn Fn() -> bool,
    pub(super) rows: Vec<Row>,
    row_bytes: usize,
    pub(super) scanned: usize,
    /// Why each partition that the scan had to leave out is unavailable.
    pub(super) unavailable: BTreeMap<i32, String>,
}

impl Limits {
    pub(super) const fn new(rows: usize) -> Self {
        Self { rows, bytes: PAGE_BYTES_MAX, scanned: 100_000, time_ms: 2000 }
    }
}

impl<'a, S: Source> Scan<'a, S> {
    pub(super) fn new(
        source: S,
        builder: RowBuilder<'a>,
        isolation: IsolationLevel,
        limits: Limits,
        clock: Clock<'a>,
    ) -> Self {
        let (rows, unavailable, started) = (Vec::new(), BTreeMap::new(), clock());
        Self {
            source,
            builder,
            isolation,
            limits,
            clock,
            started,
            is_cancelled: &|| false,
            rows,
            row_bytes: 0,
            scanned: 0,
            unavailable,
        }
    }

    pub(super) fn push(&mut self, row: Row) {
        self.row_bytes += row.bytes;
        self.rows.push(row);
    }

    /// Whether the response can take no more rows.
    pub(super) fn is_full(&self) -> bool {
        self.rows.len() >= self.limits.rows || self.row_bytes >= self.limits.bytes
    }

    /// Whether the request has used up its work or time.
    pub(super) fn is_exhausted(&self) -> bool {
        self.scanned >= self.limits.scanned || self.must_stop_after(self.limits.time_ms)
    }

    /// Whether the request is so late that it must also abandon work in progress.
    pub(super) fn is_overdue(&self) -> bool {
        self.must_stop_after(3 * self.limits.time_ms)
    }

    fn must_stop_after(&self, millis: i64) -> bool {
        (self.is_cancelled)() || (self.clock)() >= self.started.plus_millis(millis)
    }

    /// Fetches partitions of one leader. The first always has a result, and if that has no batch, its log has
    /// none from that offset on. Another partition has no result if the response had no space for it.
    pub(super) async fn fetch(
        &mut self,
        leader: i32,
        wanted: &[(i32, i64)],
    ) -> Handled<BTreeMap<i32, Fetched>> {
        if (self.is_cancelled)() {
            return Err(ApiError::disconnected());
        }
        let mut results = self.source.fetch(leader, wanted).await?;
        let Some(&(first, offset)) = wanted.first() else { return Ok(results) };
        if wanted.len() > 1 {
            let is_empty = |result: &Fetched| matches!(result, Fetched::Data(data) if batches::end_offset(data).is_none());
            results.retain(|_, result| !is_empty(result));
            if !results.contains_key(&first) {
                // Only a partition that is alone in its request is sure to get a batch of any size.
                results.append(&mut self.source.fetch(leader, &[(first, offset)]).await?);
            }
        }
        let omitted = || Fetched::Failed(format!("node {leader} omitted it from a fetch response"));
        results.entry(first).or_insert_with(omitted);
        Ok(results)
    }
}
