//! Decides which dead letters a run writes: `--group`, `--where` and `--skip`.

use std::ops::{Range, RangeInclusive};
use std::str::FromStr;

use ottla_protocol::records::Record;

use super::Args;
use super::letter::{self, Origin, Writer, is_own_header};
use super::restore::{Restored, Source};
use crate::client::filter::{Part, RecordFilter};
use crate::failure::{Failure, Outcome};
use crate::shared::messages::warn;
use crate::shared::registry::records::{Decoder, encoded_parts};

/// The value of `--where`.
#[derive(Debug, Clone)]
pub(super) struct Condition {
    pub(super) text: String,
    filter: RecordFilter,
}

/// A value of `--skip`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Skip {
    pub(super) partition: i32,
    offsets: RangeInclusive<i64>,
}

/// The decision whether to redrive a dead letter.
pub(super) enum Choice {
    Skipped,
    Unmatched,
    Selected(Option<Origin>),
    /// The filter needs a part that only the original has.
    Undecided(Origin),
}

pub(super) struct Selection<'a> {
    args: &'a Args,
    decoder: Option<Decoder<'a>>,
    /// The values of `--skip` that have not matched a dead letter yet.
    unmatched_skips: Vec<&'a Skip>,
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { text: text.trim().to_owned(), filter: text.parse()? })
    }
}

impl FromStr for Skip {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (partition, offsets) = text.split_once(':')?;
            let (first, last) = offsets.split_once('-').unwrap_or((offsets, offsets));
            Some(Self {
                partition: partition.parse().ok()?,
                offsets: first.parse().ok()?..=last.parse().ok()?,
            })
        };
        let skip = parse().filter(|skip| skip.partition >= 0 && !skip.offsets.is_empty());
        skip.ok_or("expected PARTITION:OFFSET or PARTITION:FIRST-LAST, such as 0:17")
    }
}

/// Whether a dead letter belongs to `--group`. In the internal topic, `--confirm` also selects the origins.
fn is_in_scope(args: &Args, origin: Option<&Origin>) -> bool {
    if args.group.is_none() {
        return true;
    }
    let Some(origin) = origin else { return false };
    let selects_origins = args.is_fallback() && !args.confirm.is_empty();
    origin.group == args.group && (!selects_origins || args.confirm.contains(&origin.topic))
}

impl Skip {
    fn contains(&self, partition: i32, offset: i64) -> bool {
        self.partition == partition && self.offsets.contains(&offset)
    }
}

impl<'a> Selection<'a> {
    pub(super) fn new(args: &'a Args, decoder: Option<Decoder<'a>>) -> Outcome<Self> {
        if decoder.is_some() && args.filter.is_none() {
            let reason =
                "the decoding options only apply to --where; a redrive writes the bytes unchanged";
            return Err(Failure::Usage(reason.to_owned()));
        }
        Ok(Self { args, decoder, unmatched_skips: args.skip.iter().collect() })
    }

    /// Judges a dead letter without reading its original. An error fails the record.
    pub(super) fn choose(&mut self, partition: i32, letter: &Record<'_>) -> Result<Choice, String> {
        let is_match = |skip: &Skip| skip.contains(partition, letter.offset.0);
        if self.args.skip.iter().any(is_match) {
            self.unmatched_skips.retain(|skip| !is_match(skip));
            return Ok(Choice::Skipped);
        }
        let origin = letter::origin(letter);
        let known = origin.as_ref().ok().and_then(Option::as_ref);
        if origin.is_ok() && !is_in_scope(self.args, known) {
            return Ok(Choice::Unmatched);
        }
        if let Some(origin) = known
            && origin.offset.is_some()
            && self.needs_original(letter, origin.writer)
        {
            let is_known = |name: &str| origin.writer.copies_whole_record() || is_own_header(name);
            let is_excluded =
                self.filter().is_some_and(|filter| filter.excludes(&letter.headers, is_known));
            return Ok(if is_excluded {
                Choice::Unmatched
            } else {
                Choice::Undecided(origin.clone())
            });
        }
        if self.matches(known, letter)? {
            origin.map(Choice::Selected)
        } else {
            Ok(Choice::Unmatched)
        }
    }

    /// Warns of each value of `--skip` in a partition that has matched none of the `pending` offsets, which were
    /// judged up to `judged_end`.
    pub(super) fn warn_of_unmatched_skips(
        &self,
        partition: i32,
        pending: &Range<i64>,
        judged_end: i64,
    ) {
        for skip in self.unmatched_skips.iter().filter(|skip| skip.partition == partition) {
            let (first, last) = (*skip.offsets.start(), *skip.offsets.end());
            let covers_unjudged_offsets =
                judged_end < pending.end && first < pending.end && last >= judged_end;
            if covers_unjudged_offsets {
                continue;
            }
            let offsets = if first == last { first.to_string() } else { format!("{first}-{last}") };
            warn(&format!(
                "warning: --skip {partition}:{offsets} matches no dead letter of this run, which begins at offset {} \
                 and ends before {}; --skip takes offsets in {}, not in the origin",
                pending.start, pending.end, self.args.topic
            ));
        }
    }

    /// Decides on a dead letter for which [`Self::choose`] needed the original.
    pub(super) fn decide(
        &mut self,
        letter: &Record<'static>,
        origin: Option<&Origin>,
        restored: &Restored,
    ) -> Result<bool, String> {
        if restored.source == Source::CopyWithoutHeaders && self.reads_application_headers() {
            return Err(
                "the filter needs the application's headers, but the original is gone".to_owned()
            );
        }
        let headers = [&restored.record.headers[..], &letter.headers].concat();
        self.matches(origin, &Record { offset: letter.offset, headers, ..restored.record.clone() })
    }

    fn filter(&self) -> Option<&'a RecordFilter> {
        self.args.filter.as_ref().map(|condition| &condition.filter)
    }

    fn reads_application_headers(&self) -> bool {
        self.filter().is_some_and(|filter| !filter.header_names().all(is_own_header))
    }

    /// Whether the filter needs more than the dead letter has. A header may name the schema.
    fn needs_original(&self, letter: &Record<'_>, writer: Writer) -> bool {
        let reads_content = self
            .filter()
            .is_some_and(|filter| filter.reads(Part::Key) || filter.reads(Part::Value));
        match writer {
            Writer::ShareGroup | Writer::Streams => {
                self.reads_application_headers()
                    || (reads_content && (letter.value.is_none() || self.decoder.is_some()))
            }
            Writer::Connect => false,
            Writer::Spring => reads_content,
        }
    }

    /// Fails if the filter needs a part that cannot be decoded: the progress must not pass a record that may match.
    fn matches(&mut self, origin: Option<&Origin>, record: &Record<'_>) -> Result<bool, String> {
        let Some(filter) = self.filter() else { return Ok(true) };
        let is_decoded = |part| self.decoder.as_ref().is_some_and(|decoder| decoder.decodes(part));
        if encoded_parts(record).any(|part| filter.reads_fields(part) && !is_decoded(part)) {
            return Err("it seems to be encoded with a schema, and the filter needs its fields; pass --decode".to_owned());
        }
        let topic = origin
            .map(|origin| &origin.topic)
            .or(self.args.to.as_ref())
            .unwrap_or(&self.args.topic);
        let (record, failures) = match &mut self.decoder {
            Some(decoder) => decoder.try_decode(topic, record.clone()),
            None => (record.clone(), Vec::new()),
        };
        match failures.into_iter().find(|(part, _)| filter.reads(*part)) {
            Some((_, reason)) => Err(reason),
            None => {
                Ok(filter
                    .matches([record.key.as_deref(), record.value.as_deref()], &record.headers))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_is_an_offset_or_a_range_in_one_partition() {
        assert_eq!("2:17".parse(), Ok(Skip { partition: 2, offsets: 17..=17 }));
        assert_eq!("0:3-9".parse(), Ok(Skip { partition: 0, offsets: 3..=9 }));
        for text in ["17", "0:", "0:9-3", "-1:3", "0:-3", "a:1"] {
            assert!(text.parse::<Skip>().is_err(), "{text}");
        }
    }
}
