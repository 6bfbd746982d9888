//! The parameters of a request for records.

use ottla_client::admin::offsets::IsolationLevel;
use ottla_client::filter::RecordFilter;
use ottla_client::time::{is_mistyped_time, parse_time};

use super::backward::Cursor;
use super::decoders::Decoder;
use super::export::Format;
use super::forward::{Position, Positions};
use crate::error::ApiError;
use crate::handlers::input::invalid;
use crate::handlers::{Handled, Request};

/// The default number of records in a response.
const RECORDS: usize = 50;
const RECORDS_MAX: usize = 1000;
const SEARCH_BYTES_MAX: usize = 64 << 10;

pub(in crate::handlers) const PARAMETERS: &[&str] = &[
    "from",
    "at",
    "before",
    "partition",
    "limit",
    "search",
    "in",
    "where",
    "key_decoder",
    "value_decoder",
    "isolation",
    "whole",
    "export",
];

const ISOLATION_LEVELS: [(&str, IsolationLevel); 4] = [
    ("committed", IsolationLevel::ReadCommitted),
    ("uncommitted", IsolationLevel::ReadUncommitted),
    ("read_committed", IsolationLevel::ReadCommitted),
    ("read_uncommitted", IsolationLevel::ReadUncommitted),
];

#[derive(Default)]
pub(super) struct Query {
    pub(super) start: Start,
    pub(super) partition: Option<i32>,
    pub(super) isolation: IsolationLevel,
    pub(super) limit: usize,
    pub(super) search: Option<String>,
    /// `key`, `value` or `headers`; any other text means all three.
    pub(super) within: String,
    pub(super) conditions: Option<RecordFilter>,
    pub(super) key_decoder: Decoder,
    pub(super) value_decoder: Decoder,
    pub(super) is_whole: bool,
    pub(super) export: Option<Format>,
}

/// Where a scan starts, and in which direction it runs.
#[derive(Default)]
pub(super) enum Start {
    /// Backward from the end offsets.
    #[default]
    Newest,
    /// Backward from the `older` value of a response.
    Before(Cursor),
    /// Forward from the same position in every partition.
    From(Position),
    /// Forward from the `next` value of a response; from the end in a partition that it does not list.
    At(Positions),
}

impl Query {
    pub(super) fn parse(request: &Request) -> Handled<Self> {
        let fields = ["key", "value", "headers", "everywhere", "all"].map(|name| (name, name));
        Ok(Self {
            start: start(request)?,
            partition: request.number("partition")?,
            isolation: request
                .choice("isolation", &ISOLATION_LEVELS)?
                .unwrap_or(IsolationLevel::ReadCommitted),
            limit: request.number("limit")?.unwrap_or(RECORDS).min(RECORDS_MAX),
            search: search(request)?,
            within: request.choice("in", &fields)?.unwrap_or_default().to_owned(),
            conditions: conditions(request)?,
            key_decoder: request.choice("key_decoder", &Decoder::NAMES)?.unwrap_or_default(),
            value_decoder: request.choice("value_decoder", &Decoder::NAMES)?.unwrap_or_default(),
            is_whole: request.flag("whole")? == Some(true),
            export: request.choice("export", &Format::NAMES)?,
        })
    }
}

fn search(request: &Request) -> Handled<Option<String>> {
    match request.param("search") {
        Some(text) if text.len() > SEARCH_BYTES_MAX => Err(ApiError::bad_request(format!(
            "the filter has {} bytes; the limit is {SEARCH_BYTES_MAX}",
            text.len()
        ))),
        text => Ok(text.map(str::to_owned)),
    }
}

fn conditions(request: &Request) -> Handled<Option<RecordFilter>> {
    let text = request.param("where").filter(|text| !text.trim().is_empty());
    text.map(str::parse::<RecordFilter>).transpose().map_err(ApiError::bad_request)
}

fn start(request: &Request) -> Handled<Start> {
    match (request.param("at"), request.param("before"), request.param("from")) {
        (Some(_), Some(_), _) => Err(ApiError::bad_request("pass either at or before, not both")),
        (Some(text), None, _) => Positions::parse(text)
            .map(Start::At)
            .ok_or_else(|| invalid("at", text, "the `next` value of a response")),
        (None, Some(text), _) => Cursor::parse(text)
            .map(Start::Before)
            .ok_or_else(|| invalid("before", text, "the `older` value of a response")),
        (None, None, None | Some("newest")) => Ok(Start::Newest),
        (None, None, Some(from)) => position(from).map(Start::From),
    }
}

fn position(from: &str) -> Handled<Position> {
    let (kind, value) = from.split_once(':').unwrap_or((from, ""));
    match kind {
        "start" if value.is_empty() => Ok(Position::Offset(0)),
        "end" if value.is_empty() => Ok(Position::End),
        "offset" => (value.parse().map(Position::Offset))
            .map_err(|_| invalid("from", from, "offset:N, where N is a number")),
        "time" => match value.parse() {
            Ok(millis @ 0..) if !is_mistyped_time(millis) => Ok(Position::Time(millis)),
            _ => parse_time(value).map(Position::Time).map_err(ApiError::bad_request),
        },
        _ => Err(invalid("from", from, "newest, start, end, offset:N or time:MS")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_must_be_in_milliseconds() {
        for time in ["0", "5000", "1798742829000", "-1h"] {
            assert!(position(&format!("time:{time}")).is_ok(), "{time}");
        }
        for time in ["-5", "20261231", "1798742829", "1798742829000000"] {
            assert!(position(&format!("time:{time}")).is_err(), "{time}");
        }
    }
}
