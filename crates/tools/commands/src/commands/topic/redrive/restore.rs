//! Chooses between a dead letter's own copy and its original.
//!
//! No writer's headers have the topic id, and a recreated topic has other records at the same offsets. An original is
//! therefore used only with evidence that it is the record that failed.

use ottla_protocol::ids::Timestamp;
use ottla_protocol::records::{EndTxnMarker, Record};

use super::letter::{self, Origin, Writer};
use super::originals::Original;
use crate::client::advice::OTTLA;
use crate::client::fetched::Visibility;

/// How far an original's timestamp may be ahead of its dead letter's. A producer's fast clock looks like a recreated topic;
/// `--trust-offsets` then overrides this.
const CLOCK_SKEW_MS: i64 = 1000;

/// The meaning of a dead letter for the redrive.
pub(super) enum Verdict {
    Record(Restored),
    /// Kafka and earlier releases write dead letters for transaction markers.
    Marker,
    /// The record can never be written, for this reason.
    Lost(String),
    /// The record cannot be written now, for this reason.
    Blocked(String),
}

/// The application's record, as far as it is known.
pub(super) struct Restored {
    pub(super) record: Record<'static>,
    pub(super) source: Source,
}

/// Where a restored record comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Original,
    /// The dead letter, whose writer copies the bytes.
    Copy,
    /// The same, although the original may exist and be aborted.
    UncheckedCopy,
    /// The same, although the original may have been removed because it was aborted.
    CopyOfRemoved,
    /// The dead letter, which lacks the application's headers.
    CopyWithoutHeaders,
    /// The dead letter, whose writer has serialized the key and the value again.
    SerializedCopy,
}

/// The evidence about one dead letter.
pub(super) struct Case<'a> {
    pub(super) letter: &'a Record<'static>,
    pub(super) origin: &'a Origin,
    pub(super) original: &'a Original,
    /// `--trust-offsets`.
    pub(super) trusts_offsets: bool,
}

impl Source {
    /// What is wrong with the original, and how the record may therefore differ from it; `None` for an exact one.
    pub(super) const fn loss(self) -> Option<&'static str> {
        match self {
            Self::Original | Self::Copy => None,
            Self::UncheckedCopy => Some(
                "is not readable without the ACL Read on its topic, so the record may be an aborted one",
            ),
            Self::CopyOfRemoved => Some(
                "was removed by compaction or left out by a mirror, so the record may be an aborted one",
            ),
            Self::CopyWithoutHeaders => {
                Some("is gone, so the record lacks the application's headers")
            }
            Self::SerializedCopy => Some(
                "is gone, is another record, or is not readable without the ACL Read on its topic, so the record is \
                 Spring's copy, which may have other bytes or fewer fields",
            ),
        }
    }
}

impl Restored {
    pub(super) fn from_copy(letter: &Record<'static>, source: Source) -> Self {
        Self { record: letter::without_failure(letter.clone()), source }
    }
}

impl Case<'_> {
    /// Whether the dead letter has nothing with which its original could be compared.
    pub(super) fn is_reference(&self) -> bool {
        !self.origin.writer.copies_whole_record()
            && self.letter.key.is_none()
            && self.letter.value.is_none()
    }

    pub(super) fn judge(&self) -> Verdict {
        let place = self.origin.place();
        match self.original {
            Original::Marker(timestamp) | Original::Record(Record { timestamp, .. }, _)
                if self.is_reference() && self.is_too_new(*timestamp) =>
            {
                Verdict::Blocked(format!(
                    "the record at {place} is newer than the dead letter, so the topic may have been recreated; if the \
                     producer's clock was ahead instead, pass --trust-offsets"
                ))
            }
            Original::Marker(_) if self.is_reference() || self.has_marker_content() => {
                Verdict::Marker
            }
            Original::Record(record, visibility) if self.is_same(record, *visibility) => {
                match visibility {
                    Visibility::Committed => Verdict::Record(Restored {
                        record: record.clone(),
                        source: Source::Original,
                    }),
                    Visibility::Aborted => Verdict::Lost(format!(
                        "its original at {place} belongs to an aborted transaction, so a redrive would expose an \
                         aborted record to read_committed consumers"
                    )),
                    Visibility::Unstable => Verdict::Blocked(format!(
                        "its original at {place} belongs to a transaction that may still be aborted; wait until the \
                     transactions in `{OTTLA} txn list` have ended"
                    )),
                }
            }
            _ => self.without_original(),
        }
    }

    fn without_original(&self) -> Verdict {
        let place = self.origin.place();
        if self.letter.value.is_none() && !self.origin.writer.copies_whole_record() {
            return Verdict::Lost(format!("it has no value, and its original at {place} is gone"));
        }
        if self.has_marker_content() {
            return Verdict::Lost(format!(
                "it has the bytes of a transaction marker, and its original at {place} is gone"
            ));
        }
        let source = match self.origin.writer {
            Writer::ShareGroup => Source::CopyWithoutHeaders,
            Writer::Connect if matches!(self.original, Original::Denied) => Source::UncheckedCopy,
            Writer::Streams | Writer::Connect if matches!(self.original, Original::Removed) => {
                Source::CopyOfRemoved
            }
            Writer::Streams | Writer::Connect => Source::Copy,
            Writer::Spring => Source::SerializedCopy,
        };
        Verdict::Record(Restored::from_copy(self.letter, source))
    }

    fn is_same(&self, record: &Record<'_>, visibility: Visibility) -> bool {
        let has_same_key = record.key == self.letter.key;
        if self.is_reference() || (has_same_key && record.value == self.letter.value) {
            return true;
        }
        // Spring may have changed the key too. A copy must not be written while its original may be an aborted one.
        self.origin.timestamp == Some(record.timestamp.0)
            && (has_same_key || self.trusts_offsets || visibility != Visibility::Committed)
    }

    fn is_too_new(&self, timestamp: Timestamp) -> bool {
        !self.trusts_offsets && timestamp.0 > self.letter.timestamp.0.saturating_add(CLOCK_SKEW_MS)
    }

    fn has_marker_content(&self) -> bool {
        let (Some(key), Some(value)) = (&self.letter.key, &self.letter.value) else { return false };
        let is_exact = |marker: EndTxnMarker| {
            **key == marker.control_type().key() && **value == marker.value()
        };
        self.origin.writer == Writer::ShareGroup
            && EndTxnMarker::from_record(key, value).is_some_and(is_exact)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Offset;

    use super::*;

    fn record(key: &[u8], value: &[u8], timestamp: i64) -> Record<'static> {
        let field = |bytes: &[u8]| (!bytes.is_empty()).then(|| bytes.to_vec().into());
        Record {
            offset: Offset::ZERO,
            timestamp: Timestamp(timestamp),
            key: field(key),
            value: field(value),
            headers: Vec::new(),
        }
    }

    fn judge(writer: Writer, letter: &Record<'static>, original: &Original) -> String {
        let origin = Origin {
            writer,
            topic: "t".to_owned(),
            partition: Some(0),
            offset: Some(0),
            timestamp: (writer == Writer::Spring).then_some(5),
            group: None,
        };
        match (Case { letter, origin: &origin, original, trusts_offsets: false }).judge() {
            Verdict::Record(restored) => format!("{:?}", restored.source),
            Verdict::Marker => "marker".to_owned(),
            Verdict::Lost(_) => "lost".to_owned(),
            Verdict::Blocked(_) => "blocked".to_owned(),
        }
    }

    #[test]
    fn an_original_is_used_only_if_it_is_the_same_record_and_committed() {
        use Writer::{Connect, ShareGroup, Spring, Streams};
        let found =
            |key, value, time| Original::Record(record(key, value, time), Visibility::Committed);
        let unseen = |visibility| Original::Record(record(b"k", b"v", 5), visibility);
        let copy = record(b"k", b"v", 9);
        let altered = record(b"k", b"altered", 9);
        let reference = record(b"", b"", 9);
        let marker = record(&[0, 0, 0, 1], &[0; 6], 9);
        let rows = [
            (ShareGroup, &copy, found(b"k", b"v", 5), "Original"),
            (ShareGroup, &copy, found(b"k", b"other", 5), "CopyWithoutHeaders"),
            (ShareGroup, &copy, Original::Marker(Timestamp(5)), "CopyWithoutHeaders"),
            (ShareGroup, &copy, unseen(Visibility::Aborted), "lost"),
            (ShareGroup, &reference, unseen(Visibility::Unstable), "blocked"),
            (ShareGroup, &reference, found(b"k", b"v", 9000), "blocked"),
            (ShareGroup, &reference, Original::Missing, "lost"),
            (ShareGroup, &reference, Original::Marker(Timestamp(5)), "marker"),
            (ShareGroup, &marker, Original::Marker(Timestamp(5)), "marker"),
            (ShareGroup, &marker, Original::Missing, "lost"),
            (ShareGroup, &marker, found(&[0, 0, 0, 1], &[0; 6], 5), "Original"),
            (Streams, &copy, Original::Missing, "Copy"),
            (Connect, &copy, unseen(Visibility::Aborted), "lost"),
            (Connect, &reference, found(b"k", b"v", 5), "Copy"),
            (Spring, &altered, found(b"k", b"v", 5), "Original"),
            (Spring, &altered, found(b"k", b"v", 6), "SerializedCopy"),
            (Spring, &altered, found(b"other", b"v", 5), "SerializedCopy"),
            (Spring, &altered, unseen(Visibility::Aborted), "lost"),
            (Spring, &altered, Original::Unknown, "SerializedCopy"),
            (Spring, &marker, unseen(Visibility::Aborted), "lost"),
            (Streams, &copy, Original::Removed, "CopyOfRemoved"),
            (Connect, &copy, Original::Denied, "UncheckedCopy"),
            (ShareGroup, &reference, Original::Marker(Timestamp(9000)), "blocked"),
        ];
        for (index, (writer, letter, original, want)) in rows.iter().enumerate() {
            assert_eq!(judge(*writer, letter, original), *want, "row {index}");
        }
    }
}
