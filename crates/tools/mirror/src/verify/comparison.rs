//! Decides whether compaction explains a record that only one side has. Each cluster compacts at its own time.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use ottla_client::failure::{Failure, Outcome, failed};
use ottla_protocol::records::Record;

/// The limit on a side's keys that await an explanation: about 300 MB.
const KEYS_MAX: usize = 10_000_000;

/// A record's fields that a consumer sees, partly hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Digest {
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    key: Option<u64>,
    is_tombstone: bool,
    value_and_headers: u64,
}

/// The records that one side lacks.
pub(super) struct Missing {
    side: &'static str,
    /// `None` if the topic is not compacted.
    tombstone_retention_ms: Option<i64>,
    /// The offset of each key's last missing record that no later one has replaced yet.
    unexplained: BTreeMap<u64, i64>,
}

impl Digest {
    pub(super) fn new(record: &Record<'_>) -> Self {
        let mut hasher = DefaultHasher::new();
        record.key.hash(&mut hasher);
        let key = record.key.is_some().then(|| hasher.finish());
        record.value.hash(&mut hasher);
        record.headers.iter().for_each(|header| (&header.key, &header.value).hash(&mut hasher));
        Self {
            offset: record.offset.0,
            timestamp_ms: record.timestamp.0,
            key,
            is_tombstone: record.value.is_none(),
            value_and_headers: hasher.finish(),
        }
    }
}

impl Missing {
    pub(super) const fn new(side: &'static str, tombstone_retention_ms: Option<i64>) -> Self {
        Self { side, tombstone_retention_ms, unexplained: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unexplained.is_empty()
    }

    pub(super) fn on_present(&mut self, record: &Digest) {
        if let Some(key) = record.key {
            self.unexplained.remove(&key);
        }
    }

    pub(super) fn on_absent(&mut self, record: &Digest, log_start: i64, now_ms: i64) -> Outcome {
        if record.offset < log_start {
            return Ok(());
        }
        let retention_ms = self.tombstone_retention_ms.ok_or_else(|| self.lacks(record.offset))?;
        // Compaction also removes records without a key.
        let Some(key) = record.key else { return Ok(()) };
        if record.is_tombstone && now_ms.saturating_sub(record.timestamp_ms) >= retention_ms {
            self.unexplained.remove(&key);
        } else {
            self.unexplained.insert(key, record.offset);
        }
        if self.unexplained.len() > KEYS_MAX {
            return Err(failed(format_args!(
                "the {} lacks records of over {KEYS_MAX} keys; repeat the command after compaction",
                self.side
            )));
        }
        Ok(())
    }

    pub(super) fn finish(self, log_start: i64) -> Outcome {
        let first = self.unexplained.values().filter(|offset| **offset >= log_start).min();
        first.map_or(Ok(()), |offset| Err(self.lacks(*offset)))
    }

    fn lacks(&self, offset: i64) -> Failure {
        failed(format_args!("the {} lacks the record at offset {offset}", self.side))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_record_or_an_expired_tombstone_explains_a_missing_one() {
        // A word is a key, then `+` if present or `-` if absent, and `t` for a tombstone. All are 100 ms old.
        for (log, retention_ms, lacking) in [
            ("a- a+", None, Some(0)),
            ("a- a+", Some(50), None),
            ("a+ a- b+", Some(50), Some(1)),
            ("a- a-t", Some(50), None),
            ("a- a-t", Some(500), Some(1)),
            ("a-t a+", Some(500), None),
        ] {
            let mut missing = Missing::new("side", retention_ms);
            let result = log.split(' ').zip(0..).try_for_each(|(word, offset)| {
                let key = word.bytes().next().map(u64::from);
                let record = Digest {
                    offset,
                    timestamp_ms: 0,
                    key,
                    is_tombstone: word.ends_with('t'),
                    value_and_headers: 0,
                };
                if word.contains('-') {
                    return missing.on_absent(&record, 0, 100);
                }
                missing.on_present(&record);
                Ok(())
            });
            let problem = result.and(missing.finish(0)).err().map(|it| it.to_string());
            assert_eq!(
                problem,
                lacking.map(|at| format!("the side lacks the record at offset {at}")),
                "{log}"
            );
        }
    }
}
