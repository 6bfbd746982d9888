//! The state of a topic whose retention by time a restore has suspended.
//!
//! The state is a `retention.ms` of 285,000 years, whose last digits are the retention to resume. So Kafka and earlier
//! releases keep the records too, backups and mirrors carry the state, and any change of the setting ends it.

use ottla_config::Settings;

use crate::image::{ConfigResource, Image};

/// The value that stands for a suspended retention of 0. JSON parsers represent all values of the range exactly.
const BASE_MS: i64 = 9_000_000_000_000_000;
const INHERITED: i64 = BASE_MS - 1;
/// The longest retention that can be suspended: 222 years, within which no record expires.
const SUSPENDED_MS_MAX: i64 = 7_000_000_000_000;
/// A restore suspends a retention that would delete records within this time.
const MARGIN_MS: i64 = 86_400_000;

/// The retention by time that a topic will have once the operator resumes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SuspendedRetention {
    /// The brokers' default.
    Inherited,
    /// The topic's own `retention.ms`.
    Own(i64),
}

impl SuspendedRetention {
    /// The topic setting that holds the state.
    pub const KEY: &str = "retention.ms";

    /// Whether `retention_ms` deletes a restored record with this timestamp within a day.
    #[must_use]
    pub fn is_needed(retention_ms: i64, oldest_ms: i64, now_ms: i64) -> bool {
        let is_limited = (0..=SUSPENDED_MS_MAX).contains(&retention_ms);
        is_limited && oldest_ms.saturating_add(retention_ms) <= now_ms.saturating_add(MARGIN_MS)
    }

    /// What a suspension of a topic with these overrides resumes; `None` if they keep all records anyway.
    #[must_use]
    pub fn of_overrides(overrides: &Settings) -> Option<Self> {
        let Some(text) = overrides.get(Self::KEY) else { return Some(Self::Inherited) };
        text.trim().parse().ok().filter(|ms| (0..=SUSPENDED_MS_MAX).contains(ms)).map(Self::Own)
    }

    /// Reads the state from a `retention.ms`; `None` for an ordinary value.
    #[must_use]
    pub fn decode(retention_ms: i64) -> Option<Self> {
        if retention_ms == INHERITED {
            return Some(Self::Inherited);
        }
        let own_ms = retention_ms.checked_sub(BASE_MS)?;
        (0..=SUSPENDED_MS_MAX).contains(&own_ms).then_some(Self::Own(own_ms))
    }

    /// Like [`Self::decode`], for the text of the setting.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::decode(text.trim().parse().ok()?)
    }

    /// Reads the state of a topic.
    #[must_use]
    pub fn read(image: &Image, topic: &str) -> Option<Self> {
        Self::parse(image.config_value(&ConfigResource::topic(topic), Self::KEY)?)
    }

    /// The settings that put a topic with these overrides into this state.
    #[must_use]
    pub fn settings(self, overrides: &Settings) -> Settings {
        let value = match self {
            Self::Inherited => INHERITED,
            Self::Own(ms) => BASE_MS.saturating_add(ms),
        };
        let mut settings = Settings::from([(Self::KEY.to_owned(), value.to_string())]);
        // Without copies, the local retention must equal the total one, which -2 keeps true.
        let copy_disable = overrides.get("remote.log.copy.disable");
        if copy_disable.is_some_and(|text| text.trim().eq_ignore_ascii_case("true")) {
            settings.insert("local.retention.ms".to_owned(), "-2".to_owned());
        }
        settings
    }
}

impl std::fmt::Display for SuspendedRetention {
    /// The change that resumes the retention.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Inherited => write!(f, "unset {}", Self::KEY),
            Self::Own(ms) => write!(f, "set {}={ms}", Self::KEY),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SuspendedRetention::{self, Inherited, Own};
    use super::*;

    #[test]
    fn the_stored_values_never_change_and_no_usual_retention_is_one() {
        for (state, text) in [
            (Inherited, "8999999999999999"),
            (Own(0), "9000000000000000"),
            (Own(86_400_000), "9000000086400000"),
        ] {
            let settings = state.settings(&Settings::new());
            assert_eq!(settings, Settings::from([("retention.ms".to_owned(), text.to_owned())]));
            assert_eq!(SuspendedRetention::parse(text), Some(state));
            assert_eq!(SuspendedRetention::of_overrides(&settings), None, "{text}");
        }
        for ms in [i64::MIN, -1, 0, 604_800_000, 9_999_999_999_999_999, 1 << 53, i64::MAX] {
            assert_eq!(SuspendedRetention::decode(ms), None, "{ms}");
        }
    }

    #[test]
    fn only_records_that_expire_within_a_day_need_a_suspension() {
        let now_ms = 100 * MARGIN_MS;
        for (days, age_days, is_needed) in
            [(7, 8, true), (7, 6, true), (7, 5, false), (1, 0, true), (-1, 99, false)]
        {
            let oldest_ms = now_ms - age_days * MARGIN_MS;
            let found = SuspendedRetention::is_needed(days * MARGIN_MS, oldest_ms, now_ms);
            assert_eq!(found, is_needed, "{days} days, {age_days} days old");
        }
    }

    #[test]
    fn a_topic_without_copies_stays_valid() {
        let overrides = Settings::from([("remote.log.copy.disable".to_owned(), "TRUE".to_owned())]);
        assert_eq!(Own(5).settings(&overrides)["local.retention.ms"], "-2");
    }
}
