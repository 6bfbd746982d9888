//! The APIs: keys, versions, headers, listeners.

use std::fmt;
use std::ops::RangeInclusive;

include!(concat!(env!("OUT_DIR"), "/api_keys.rs"));

/// The facts of one API, from the schema of its request.
struct ApiRow {
    api: ApiKey,
    key: i16,
    name: &'static str,
    min: i16,
    max: i16,
    flexible_from: Option<i16>,
    broker: bool,
    controller: bool,
    latest_unstable: bool,
}

impl ApiKey {
    /// The number of variants, each of which is below it when cast to `usize`.
    pub const COUNT: usize = ROWS.len();

    /// Every API, removed ones included, by ascending key.
    pub fn all() -> impl Iterator<Item = Self> {
        ROWS.iter().map(|row| row.api)
    }

    /// The number on the wire.
    #[must_use]
    pub const fn key(self) -> i16 {
        self.row().key
    }

    /// Kafka's name, such as `Produce`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// The versions that exist in the schema, an unstable latest one included. Empty for the four
    /// removed APIs.
    #[must_use]
    pub fn versions(self) -> RangeInclusive<i16> {
        self.row().min..=self.row().max
    }

    /// The versions that Kafka serves unless unstable ones are enabled.
    #[must_use]
    pub fn stable_versions(self) -> RangeInclusive<i16> {
        let row = self.row();
        row.min..=row.max - i16::from(row.latest_unstable)
    }

    /// Whether listeners of brokers answer it.
    #[must_use]
    pub fn on_broker(self) -> bool {
        self.row().broker
    }

    /// Whether listeners of controllers answer it.
    #[must_use]
    pub fn on_controller(self) -> bool {
        self.row().controller
    }

    /// Whether this version has compact lengths and tagged fields (KIP-482).
    #[must_use]
    pub(crate) fn is_flexible(self, version: i16) -> bool {
        self.row().flexible_from.is_some_and(|from| version >= from)
    }

    /// The version of `RequestHeader` in front of a request; defined for versions that do not exist,
    /// too, because ApiVersions is answered in any.
    #[must_use]
    pub fn request_header_version(self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }

    /// The version of `ResponseHeader` in front of a response. Always 0 for ApiVersions: a client reads
    /// that answer before it knows what the broker can do (KIP-511).
    #[must_use]
    pub fn response_header_version(self, version: i16) -> i16 {
        (self != Self::ApiVersions && self.is_flexible(version)).into()
    }

    #[expect(clippy::indexing_slicing, reason = "the generator emits a row for each variant")]
    #[inline]
    const fn row(self) -> &'static ApiRow {
        &ROWS[self as usize]
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
