//! The released API table and handler trait, which know only the APIs of Kafka 4.4.

use std::ops::RangeInclusive;

use ottla_protocol::codec::{Message, Request};
use ottla_protocol::{ApiKey, ErrorCode};

use crate::Context;
use crate::observability::metrics::Metrics;
use crate::request::api::{APIS, Reply, Row, Rule};
use crate::security::NOT_AUTHORIZED;

/// The supported APIs that Kafka 4.4 has, sorted by key.
pub static TABLE: &[Row] = {
    let mut rows = APIS;
    while let [earlier @ .., last] = rows
        && ApiKey::from_key(last.api.key()).is_none()
    {
        rows = earlier;
    }
    rows
};

/// Returns the row of [`TABLE`] with this key.
#[must_use]
pub fn row(key: i16) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.api.key() == key)
}

impl Metrics {
    /// Returns the number of started requests for every API of [`TABLE`].
    #[expect(deprecated, reason = "returns the released key")]
    pub fn requests(&self) -> impl Iterator<Item = (ApiKey, u64)> {
        TABLE.iter().map(move |row| (row.key, self.request_count(row.api)))
    }
}

/// A handler outside this crate, for an API of Kafka 4.4.
pub trait Handler: 'static {
    /// The request type.
    type Request: Request;
    /// The supported request versions.
    const VERSIONS: RangeInclusive<i16>;
    /// The authorization rule.
    const RULE: Rule;
    /// The default for [`Handler::cost`].
    const COST: usize = 0;

    /// Handles a request, or parks it. Must not block.
    fn handle(ctx: &Context<'_>, request: Self::Request) -> Reply<ResponseOf<Self>>;

    /// Estimates the number of array elements in the response.
    fn cost(_ctx: &Context<'_>, _request: &Self::Request) -> usize {
        Self::COST
    }

    /// Builds the response for a client that lacks the cluster permission; `None` closes the connection.
    fn refused(
        _ctx: &Context<'_>,
        _request: &Self::Request,
        error: ErrorCode,
    ) -> Option<ResponseOf<Self>> {
        let mut response = ResponseOf::<Self>::default();
        response.fail(error.code(), Some(NOT_AUTHORIZED)).then_some(response)
    }
}

/// The response type of a [`Handler`].
pub type ResponseOf<H> = <<H as Handler>::Request as Request>::Response;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(deprecated, reason = "tests the released field")]
    fn the_table_has_exactly_the_apis_that_kafka_4_4_serves() {
        let served: Vec<_> = ApiKey::all().filter(|key| !key.versions().is_empty()).collect();
        assert_eq!(TABLE.iter().map(|row| row.key).collect::<Vec<_>>(), served);
    }
}
