//! Applies the consumer's properties.

use super::{Values, invalid_value};
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::member::{Assignor, MemberSettings};
use crate::failure::{Failure, Outcome};
use crate::io::consume::{ConsumerSettings, Start};
use crate::time::{now_millis, parse_iso_duration};

const STRATEGY: &str = "partition.assignment.strategy";

impl Values<'_> {
    pub(crate) fn consumer(&self) -> Outcome<ConsumerSettings> {
        let reset = self.offset_reset()?;
        let mut settings = ConsumerSettings {
            member: self.member()?,
            includes_internal: self.is("exclude.internal.topics", "false"),
            requires_commit: reset.is_none(),
            ..ConsumerSettings::default()
        };
        let interval = self.millis("auto.commit.interval.ms").or(settings.commit_interval);
        settings.commit_interval =
            if self.is("enable.auto.commit", "false") { None } else { interval };
        settings.fetch.reset = reset;
        self.set_number("fetch.min.bytes", &mut settings.fetch.bytes_min);
        self.set_number("fetch.max.bytes", &mut settings.fetch.bytes_max);
        self.set_number("max.partition.fetch.bytes", &mut settings.fetch.partition_bytes_max);
        self.set_millis("fetch.max.wait.ms", &mut settings.fetch_wait);
        self.set_millis("metadata.max.age.ms", &mut settings.metadata_age_max);
        Ok(settings)
    }

    /// The start position of a partition without a committed offset.
    pub(crate) fn start(&self) -> Outcome<Start> {
        Ok(match self.offset_reset()? {
            Some(OffsetSpec::Earliest) => Start::Earliest,
            Some(OffsetSpec::Time(millis)) => Start::Time(millis),
            Some(OffsetSpec::Latest) | None => Start::Latest,
        })
    }

    pub(crate) fn isolation(&self) -> IsolationLevel {
        if self.is("isolation.level", "read_committed") {
            IsolationLevel::ReadCommitted
        } else {
            IsolationLevel::ReadUncommitted
        }
    }

    fn offset_reset(&self) -> Outcome<Option<OffsetSpec>> {
        match self.text("auto.offset.reset").unwrap_or("latest") {
            // The further names are librdkafka's.
            "earliest" | "smallest" | "beginning" => Ok(Some(OffsetSpec::Earliest)),
            "latest" | "largest" | "end" => Ok(Some(OffsetSpec::Latest)),
            "none" | "error" => Ok(None),
            other => match other.strip_prefix("by_duration:").map(parse_iso_duration) {
                Some(Ok(length @ 0..)) => {
                    Ok(Some(OffsetSpec::Time((now_millis() - length).max(0))))
                }
                _ => {
                    let expected = "earliest, latest, none or a duration such as by_duration:PT1H";
                    Err(invalid_value("auto.offset.reset", other, expected))
                }
            },
        }
    }

    fn member(&self) -> Outcome<MemberSettings> {
        let is_consumer_protocol = self.is("group.protocol", "consumer");
        let mut member = MemberSettings { is_consumer_protocol, ..MemberSettings::default() };
        let (protocol, excluded) = if member.is_consumer_protocol {
            ("consumer", &[STRATEGY, "session.timeout.ms", "heartbeat.interval.ms"][..])
        } else {
            ("classic", &["group.remote.assignor"][..])
        };
        if let Some(name) = excluded.iter().find(|name| self.text(name).is_some()) {
            return Err(Failure::Usage(format!(
                "{name} cannot be set when group.protocol={protocol}"
            )));
        }
        member.instance_id = self.text("group.instance.id").map(Into::into);
        member.remote_assignor = self.text("group.remote.assignor").map(Into::into);
        self.set_millis("session.timeout.ms", &mut member.session_timeout);
        self.set_millis("heartbeat.interval.ms", &mut member.heartbeat_interval);
        self.set_millis("max.poll.interval.ms", &mut member.rebalance_timeout);
        if member.heartbeat_interval >= member.session_timeout {
            return Err(Failure::Usage(
                "heartbeat.interval.ms must be less than session.timeout.ms".to_owned(),
            ));
        }
        if let Some(classes) = self.text(STRATEGY) {
            member.assignors = classes.split(',').map(assignor).collect::<Outcome<_>>()?;
        }
        Ok(member)
    }
}

/// Selects an assignor by its Java class, or by librdkafka's name.
fn assignor(class: &str) -> Outcome<Assignor> {
    match class.trim().trim_start_matches("org.apache.kafka.clients.consumer.") {
        "RangeAssignor" | "range" => Ok(Assignor::Range),
        "RoundRobinAssignor" | "roundrobin" => Ok(Assignor::RoundRobin),
        "StickyAssignor" => Ok(Assignor::Sticky),
        "CooperativeStickyAssignor" | "cooperative-sticky" => Ok(Assignor::CooperativeSticky),
        _ => Err(invalid_value(STRATEGY, class, "one of Kafka's own assignors")),
    }
}
