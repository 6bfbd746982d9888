//! Decodes, filters and prints the records of `topic consume`.

use ottla_protocol::records::{Record, TimestampType};

use super::OutputArgs;
use super::marks::Marks;
use crate::client::TopicPartition;
use crate::client::consume::{Next, Sink};
use crate::client::fetched::Batch;
use crate::client::filter::{Part, RecordFilter};
use crate::client::text::{escape_json, escape_lines};
use crate::commands::topic::properties::PropertyArgs;
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::io::fields::Fields;
use crate::io::output::{Format, Out};
use crate::io::progress::Progress;
use crate::io::record::{to_json, to_text, with_embedded_json};
use crate::io::template::Template;
use crate::shared::registry::records::{Decoder, encoded_parts};

/// How a record is printed.
pub(super) enum Layout {
    Text,
    Template(Template),
    /// As by `kafka-console-consumer`.
    Fields(Fields),
    /// As a JSON or YAML object.
    Item,
    EmbeddedJson,
}

pub(super) struct Printer<'a> {
    pub(super) out: &'a mut Out,
    pub(super) decoder: Option<Decoder<'a>>,
    pub(super) filter: Option<RecordFilter>,
    pub(super) layout: Layout,
    pub(super) names_topics: bool,
    pub(super) left: Option<u64>,
    pub(super) progress: Progress,
    /// How often a position was out of range.
    pub(super) jumps: u64,
    pub(super) has_suggested_decoding: bool,
    pub(super) marks: Marks,
}

impl Layout {
    pub(super) fn new(
        args: &OutputArgs,
        given: &mut PropertyArgs,
        format: Format,
    ) -> Outcome<Self> {
        let usage = |text: &str| Err(Failure::Usage(text.to_owned()));
        match (&args.format, given.take_format(Fields::FLAGS, Fields::TEXTS)?, format) {
            (None, None, Format::Json) if args.json_values => Ok(Self::EmbeddedJson),
            (_, _, Format::Table | Format::Yaml) if args.json_values => {
                usage("--json-values requires -o json")
            }
            (None, None, Format::Table) => Ok(Self::Text),
            (None, None, _) => Ok(Self::Item),
            (Some(template), None, Format::Table) => Ok(Self::Template(template.clone())),
            (Some(_), None, _) => usage("--format cannot be combined with -o json or yaml"),
            (None, Some(pairs), Format::Table) => Fields::new(&pairs).map(Self::Fields),
            (_, Some(_), _) => usage(
                "formatter properties cannot be combined with --format, or with -o json or yaml",
            ),
        }
    }
}

impl Printer<'_> {
    /// Suggests `--decode` once for data that seems to have a schema. Fails if the filter needs its fields.
    fn check_encoding(&mut self, partition: &TopicPartition, record: &Record<'_>) -> Outcome {
        for part in encoded_parts(record) {
            if self.decoder.as_ref().is_some_and(|decoder| decoder.decodes(part)) {
                continue;
            }
            let advice = || {
                let name = if part == Part::Key { "key" } else { "value" };
                format!(
                    "{partition}: the {name} at offset {} seems to be encoded with a schema; pass --decode",
                    record.offset
                )
            };
            let filter = self.filter.as_ref().filter(|filter| filter.reads(part));
            if filter.is_some_and(|filter| filter.reads_fields(part)) {
                return Err(failed(format_args!("failed to filter {}", advice())));
            }
            if !self.has_suggested_decoding
                && (filter.is_some()
                    || matches!(self.layout, Layout::Text)
                    || self.out.is_terminal())
            {
                print_error(format_args!("ottla: {}", advice()));
                self.has_suggested_decoding = true;
            }
        }
        Ok(())
    }

    fn print(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        kind: TimestampType,
    ) -> Outcome {
        let is_terminal = self.out.is_terminal();
        if matches!(self.layout, Layout::Template(_) | Layout::Fields(_)) {
            self.marks.warn_of_unmarked(partition, record);
        }
        let visibility = self.marks.current;
        let text = || to_text(partition, record, kind, visibility);
        let item = || {
            let mut item = to_json(partition, record, visibility);
            if self.names_topics
                && let Some(fields) = item.as_object_mut()
            {
                fields.shift_insert(0, "topic".to_owned(), partition.topic.as_str().into());
            }
            item
        };
        match &self.layout {
            Layout::Text if self.names_topics => {
                self.out.line(&format!("{}:{}", partition.topic, text()))
            }
            Layout::Text => self.out.line(&text()),
            Layout::Template(template) => {
                self.out.raw(&template.render(partition, record, is_terminal))
            }
            Layout::Fields(fields) => match fields.line(partition, record, kind, None)? {
                line if is_terminal => {
                    self.out.raw(escape_lines(&String::from_utf8_lossy(&line)).as_bytes())
                }
                line => self.out.raw(&line),
            },
            Layout::Item => self.out.item(&item()),
            Layout::EmbeddedJson => {
                let line = with_embedded_json(&item());
                let line = if is_terminal { escape_json(&line) } else { line.as_str().into() };
                self.out.raw(line.as_bytes())?;
                self.out.line("")
            }
        }
    }
}

impl Sink for Printer<'_> {
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        kind: TimestampType,
    ) -> Outcome<Next> {
        let decoded =
            self.decoder.as_mut().map(|decoder| decoder.decode(partition, record.clone()));
        self.check_encoding(partition, record)?;
        let record = decoded.as_ref().unwrap_or(record);
        let data = [record.key.as_deref(), record.value.as_deref()];
        if self.filter.as_ref().is_none_or(|filter| filter.matches(data, &record.headers)) {
            self.print(partition, record, kind)?;
            self.left = self.left.map(|left| left - 1);
        }
        self.progress.add(1);
        Ok(if self.left == Some(0) { Next::Enough } else { Next::More })
    }

    fn flush(&mut self) -> Outcome {
        self.out.flush()
    }

    fn on_visibility(&mut self, partition: &TopicPartition, batch: &Batch<'_>) {
        self.marks.begin_batch(partition, batch);
    }

    fn on_out_of_range(
        &mut self,
        partition: &TopicPartition,
        jump: std::ops::Range<i64>,
    ) -> Outcome {
        self.jumps += 1;
        print_error(format_args!(
            "ottla: {partition}: offset {} is out of range; resetting to offset {}",
            jump.start, jump.end
        ));
        Ok(())
    }

    fn expect(&mut self, records: u64) {
        // With a filter, the count of printed records does not limit how many are read.
        let limit = if self.filter.is_none() { self.left } else { None };
        self.progress = Progress::of_count(limit.unwrap_or(records).min(records));
    }
}
