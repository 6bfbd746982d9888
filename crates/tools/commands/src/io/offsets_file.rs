//! Reads group offsets from a file. The file is CSV, exported by `kafka-consumer-groups` or saved by a
//! spreadsheet, or the JSON that `-o json` prints.

use std::collections::BTreeMap;
use std::path::Path;

use csv::{ReaderBuilder, StringRecord, Trim};
use serde_json::Value;

use crate::client::TopicPartition;
use crate::client::admin::reset::ResetTarget;
use crate::client::admin::validate;
use crate::failure::{Failure, Outcome};
use crate::io::input::read_text;

/// The supported field separators.
const SEPARATORS: [u8; 3] = *b",;\t";
const EXPECTED: &str = "expected topic,partition,offset or group,topic,partition,offset";

pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct OffsetsFile {
    /// Offsets by group; the key is `None` if the file names no groups.
    groups: BTreeMap<Option<String>, Offsets>,
}

/// The column index of each field.
#[derive(Debug, Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
    /// The maximum number of fields in a row. It includes header columns that are ignored.
    width: usize,
}

impl OffsetsFile {
    /// Reads a JSON or CSV file. Errors name the file and the invalid line.
    pub(crate) fn read(path: &Path) -> Outcome<Self> {
        let text = read_text(path)?;
        let parsed =
            if text.trim_start().starts_with('[') { from_json(&text) } else { from_csv(&text) };
        parsed.map_err(|why| Failure::Failed(format!("{}: {why}", path.display())))
    }

    /// The offsets of a group. A file that names no groups applies to every group.
    pub(crate) fn of(&self, group: &str) -> Option<&Offsets> {
        self.groups.get(&Some(group.to_owned())).or_else(|| self.groups.get(&None))
    }

    /// Whether the file has a group column.
    pub(crate) fn names_groups(&self) -> bool {
        !self.groups.contains_key(&None)
    }

    /// Adds an offset, replacing an earlier one for the partition: a file may hold several exports.
    fn add(&mut self, group: Option<&str>, partition: TopicPartition, offset: i64) {
        let group = group.map(str::to_owned);
        self.groups.entry(group).or_default().insert(partition, offset);
    }
}

fn from_csv(text: &str) -> Result<OffsetsFile, String> {
    let (first, rest) = text.split_once('\n').unwrap_or((text, ""));
    // Excel declares the separator in a leading `sep=` line.
    let declared = first.trim().trim_matches('"').strip_prefix("sep=").map(str::as_bytes);
    if let Some(declared) = declared {
        // An empty separator means a tab, which `trim` removed from `sep=<tab>`.
        return separated(rest, declared.first().copied().unwrap_or(b'\t'), 1);
    }
    // If every separator fails, report the error of the one that occurs most often in the first line.
    let mut nearest = None;
    for separator in SEPARATORS {
        match separated(text, separator, 0) {
            Ok(file) => return Ok(file),
            Err(why) => {
                let count = first.bytes().filter(|byte| *byte == separator).count();
                if nearest.as_ref().is_none_or(|(most, _)| count > *most) {
                    nearest = Some((count, why));
                }
            }
        }
    }
    Err(nearest.map_or_else(|| EXPECTED.to_owned(), |(_, why)| why))
}

/// Parses delimited text. `skipped` is the number of lines that preceded it in the file.
fn separated(text: &str, separator: u8, skipped: u64) -> Result<OffsetsFile, String> {
    let mut reader = ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .trim(Trim::All)
        .from_reader(text.as_bytes());
    let mut file = OffsetsFile::default();
    let mut columns = None;
    for row in reader.records() {
        let row = row.map_err(|error| error.to_string())?;
        if row.iter().all(str::is_empty) {
            continue;
        }
        let line = row.position().map_or(0, |position| line_of(text, position)) + skipped;
        let wrong = |why: &str| {
            let fields = row.iter().collect::<Vec<_>>().join(&char::from(separator).to_string());
            format!("line {line}: {why}: {fields}")
        };
        let columns = match columns {
            Some(columns) => columns,
            None => {
                if let Some(header) = Columns::named(&row) {
                    columns = Some(header);
                    continue;
                }
                *columns.insert(Columns::of(&row).ok_or_else(|| wrong(EXPECTED))?)
            }
        };
        let (group, partition, offset) = columns.read(&row).map_err(|why| wrong(&why))?;
        file.add(group, partition, offset);
    }
    if file.groups.is_empty() { Err(format!("no offsets: {EXPECTED}")) } else { Ok(file) }
}

/// The line number of a row. The CSV reader's position points before any preceding blank lines.
fn line_of(text: &str, position: &csv::Position) -> u64 {
    let rest = usize::try_from(position.byte()).ok().and_then(|from| text.get(from..));
    let ends = rest.unwrap_or_default().bytes().take_while(|byte| b"\r\n".contains(byte));
    position.line() + ends.filter(|byte| *byte == b'\n').count() as u64
}

impl Columns {
    /// Finds the columns by their header names, in any order, ignoring unknown ones.
    fn named(row: &StringRecord) -> Option<Self> {
        let index_of = |names: &[&str]| {
            row.iter().position(|field| {
                let letters = field.chars().filter(|letter| letter.is_ascii_alphanumeric());
                let word = letters.collect::<String>().to_ascii_lowercase();
                names.contains(&word.as_str())
            })
        };
        Some(Self {
            group: index_of(&["group", "groupid", "groupname", "consumergroup", "consumergroupid"]),
            topic: index_of(&["topic"])?,
            partition: index_of(&["partition"])?,
            offset: index_of(&["offset", "newoffset", "to"])?,
            width: usize::MAX,
        })
    }

    /// Infers the columns of a file without a header from its first row.
    fn of(row: &StringRecord) -> Option<Self> {
        let used =
            (0..row.len()).rfind(|at| row.get(*at).is_some_and(|field| !field.is_empty()))? + 1;
        match used {
            3 => Some(Self { group: None, topic: 0, partition: 1, offset: 2, width: 3 }),
            4 => Some(Self { group: Some(0), topic: 1, partition: 2, offset: 3, width: 4 }),
            _ => None,
        }
    }

    fn read<'a>(
        &self,
        row: &'a StringRecord,
    ) -> Result<(Option<&'a str>, TopicPartition, i64), String> {
        let field = |name: &str, at: usize| match row.get(at) {
            // The CSV reader keeps quotes that follow a space, so strip them here.
            Some(field) if !field.is_empty() => {
                Ok(field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(field))
            }
            _ => Err(format!("the {name} is missing")),
        };
        let group = self.group.map(|at| field("group", at)).transpose()?;
        let topic = field("topic", self.topic)?;
        let partition = number("partition", field("partition", self.partition)?)?;
        let offset = number("offset", field("offset", self.offset)?)?;
        if row.iter().skip(self.width).any(|field| !field.is_empty()) {
            return Err("too many fields".to_owned());
        }
        Ok((group, TopicPartition::new(topic, partition), offset))
    }
}

/// Parses a field of digits only. This rejects a number that a spreadsheet rounded, such as `1,2E+15`.
fn number<T: std::str::FromStr>(name: &str, field: &str) -> Result<T, String> {
    let digits = field.bytes().all(|byte| byte.is_ascii_digit());
    let number = if digits { field.parse().ok() } else { None };
    number.ok_or_else(|| format!("the {name} is not a non-negative integer"))
}

fn from_json(text: &str) -> Result<OffsetsFile, String> {
    let rows: Vec<Value> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let mut file = OffsetsFile::default();
    for row in &rows {
        let wrong = || format!("expected the fields topic, partition and to: {row}");
        let topic = row.get("topic").and_then(Value::as_str).ok_or_else(wrong)?;
        let partition = row.get("partition").and_then(Value::as_i64);
        let partition = partition.and_then(|index| i32::try_from(index).ok()).ok_or_else(wrong)?;
        let offset = row.get("to").and_then(Value::as_i64).ok_or_else(wrong)?;
        if partition < 0 || offset < 0 {
            return Err(format!("the partition and the offset must not be negative: {row}"));
        }
        let group = match row.get("group") {
            Some(Value::String(group)) => Some(group.as_str()),
            // A row without a group applies to every group, so an unknown field could be a mistyped `group`.
            None | Some(Value::Null) => {
                let names = row.as_object().into_iter().flat_map(|fields| fields.keys());
                let known = ["group", "topic", "partition", "from", "to", "note"];
                validate::fields("field", names, &known)?;
                None
            }
            Some(_) => return Err(format!("the group must be a string: {row}")),
        };
        file.add(group, TopicPartition::new(topic, partition), offset);
    }
    if file.groups.is_empty() { Err("no offsets found".to_owned()) } else { Ok(file) }
}

/// Reads the offsets file if the reset target is a file.
pub(crate) fn file_of(to: &ResetTarget) -> Outcome<Option<OffsetsFile>> {
    match to {
        ResetTarget::File(path) => OffsetsFile::read(path).map(Some),
        _ => Ok(None),
    }
}

/// The group's offsets in `file`. Returns [`Failure::NotFound`] if the file has none for the group.
pub(crate) fn offsets_of<'f>(
    file: Option<&'f OffsetsFile>,
    group: &str,
) -> Outcome<Option<&'f Offsets>> {
    let none = || Failure::NotFound(format!("the file has no offsets for group {group}"));
    file.map(|file| file.of(group).ok_or_else(none)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats each offset as `group topic-partition offset`.
    fn rows(file: &OffsetsFile) -> Vec<String> {
        let groups = file.groups.iter();
        let row = |group: &Option<String>, (partition, offset): (&TopicPartition, &i64)| {
            format!("{} {partition} {offset}", group.as_deref().unwrap_or("-"))
        };
        groups.flat_map(|(group, all)| all.iter().map(move |one| row(group, one))).collect()
    }

    #[test]
    fn offsets_are_read_as_kafka_and_spreadsheets_write_them() {
        for (text, want) in [
            ("t,0,3\nt,1,4\n", ["- t-0 3", "- t-1 4"]),
            ("g,t,0,3\ng,t,1,4\n", ["g t-0 3", "g t-1 4"]),
            ("t,0,3,\r\n\r\nt,1,4,\r\n,,,\r\n", ["- t-0 3", "- t-1 4"]),
            ("t;0;3\nt;1;4", ["- t-0 3", "- t-1 4"]),
            ("t\t0\t3\nt\t1\t4\n", ["- t-0 3", "- t-1 4"]),
            ("sep=;\r\nt;0;3\r\nt;1;4\r\n", ["- t-0 3", "- t-1 4"]),
            ("topic,partition,offset\nt,0,3\nt,1,4\n", ["- t-0 3", "- t-1 4"]),
            (
                "Partition;Topic;Group;New-Offset;Note\n0;t;g;3;x\n1;t;g;4;\n",
                ["g t-0 3", "g t-1 4"],
            ),
            ("\"t\",\"0\",\"3\"\n \"t\" , 1 , 4 \n", ["- t-0 3", "- t-1 4"]),
            ("\"a;\"\"b, c\",t,0,3\na;d,t,1,4\n", ["a;\"b, c t-0 3", "a;d t-1 4"]),
            ("t,0,9\nt,1,4\nt,0,3\n", ["- t-0 3", "- t-1 4"]),
        ] {
            let file = from_csv(text).unwrap_or_else(|why| panic!("{text:?}: {why}"));
            assert_eq!(rows(&file), want, "{text:?}");
        }
    }

    #[test]
    fn what_could_mean_something_else_is_rejected_with_its_line() {
        for (text, want) in [
            (
                "t,0\n",
                "line 1: expected topic,partition,offset or group,topic,partition,offset: t,0",
            ),
            ("t,0,3\nt,1,\n", "line 2: the offset is missing: t,1,"),
            ("t,0,3\n\nt,1,4,x\n", "line 3: too many fields: t,1,4,x"),
            ("t;0;1,2E+15\n", "line 1: the offset is not a non-negative integer: t;0;1,2E+15"),
            ("t,0,2.0\n", "line 1: the offset is not a non-negative integer: t,0,2.0"),
            ("t,0,-2\n", "line 1: the offset is not a non-negative integer: t,0,-2"),
            (
                "Thema,Teil,Stelle\n",
                "line 1: the partition is not a non-negative integer: Thema,Teil,Stelle",
            ),
            ("sep=;\nt;x;1\n", "line 2: the partition is not a non-negative integer: t;x;1"),
            ("\n", "no offsets: expected topic,partition,offset or group,topic,partition,offset"),
        ] {
            assert_eq!(from_csv(text).unwrap_err(), want, "{text:?}");
        }
    }

    #[test]
    fn what_the_command_prints_is_read() {
        let json = r#"[{"topic":"t","partition":1,"from":null,"to":7},{"group":"g","topic":"t","partition":1,"to":8}]"#;
        assert_eq!(rows(&from_json(json).unwrap()), ["- t-1 7", "g t-1 8"]);
        assert!(from_json("[]").is_err());
    }

    #[test]
    fn a_mistyped_row_resets_no_other_group_and_not_to_the_start() {
        for (fields, want) in [
            (r#""to":7,"Group":"g""#, "unknown field \"Group\""),
            (r#""to":7,"group":5"#, "must be a string"),
            (r#""to":-1"#, "must not be negative"),
        ] {
            let error = from_json(&format!(r#"[{{"topic":"t","partition":1,{fields}}}]"#));
            assert!(error.unwrap_err().contains(want), "{fields}");
        }
        assert!(from_csv("Consumer Group,Topic,Partition,Offset\ng,t,0,3").unwrap().names_groups());
    }

    #[test]
    fn a_groups_offsets_are_its_own_or_those_of_a_file_without_groups() {
        let named = from_csv("g,t,0,3\nh,t,0,4\n").unwrap();
        assert!(named.names_groups() && named.of("x").is_none());
        assert_eq!(named.of("h").unwrap().values().copied().collect::<Vec<_>>(), [4]);
        let plain = from_csv("t,0,3\n").unwrap();
        assert!(!plain.names_groups() && plain.of("x").is_some());
    }
}
