//! Command output as a table, JSON or YAML.
//!
//! Clients choose the names of groups, members and users, so a name may contain terminal control sequences.
//! All text is therefore escaped with [`crate::client::text`]. [`cell`] also escapes line breaks, to keep a
//! name on one line.

use std::io::{self, BufWriter, IsTerminal, Stdout, Write};

use clap::ValueEnum;
use serde_json::Value;
use unicode_width::UnicodeWidthStr as _;

use crate::client::advice::with_selection;
use crate::client::text::{escape, escape_json, escape_lines};
use crate::client::{TopicPartition, by_topic};
use crate::failure::{Outcome, output_error};

/// Clears a terminal and moves the cursor to its top.
pub(crate) const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text
    #[default]
    Table,
    /// One JSON document; for records, one object per line
    Json,
    /// One YAML document
    Yaml,
}

/// Buffered standard output in the selected format.
#[derive(Debug)]
pub(crate) struct Out {
    pub(crate) format: Format,
    to: BufWriter<RawStdout>,
    /// Whether the output is a terminal, so that every line is flushed.
    live: bool,
    /// Whether text is written without escaping.
    is_verbatim: bool,
}

/// Writes to the descriptor, because [`Stdout`] reports success if that is not open for writing.
#[derive(Debug)]
struct RawStdout {
    stdout: Stdout,
    /// Whether bytes for a closed pipe are dropped.
    outlives_reader: bool,
}

impl Write for RawStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Keep the order with text from `print!`.
        self.stdout.flush()?;
        match rustix::io::write(&self.stdout, bytes) {
            Err(rustix::io::Errno::PIPE) if self.outlives_reader => Ok(bytes.len()),
            written => Ok(written?),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }
}

impl Out {
    pub(crate) fn new(format: Format) -> Self {
        let stdout = io::stdout();
        let live = stdout.is_terminal();
        Self {
            format,
            to: BufWriter::with_capacity(64 << 10, RawStdout { stdout, outlives_reader: false }),
            live,
            is_verbatim: false,
        }
    }

    /// Output for Kafka's tools: byte-identical to Kafka's for scripts, but escaped on a terminal.
    pub(crate) fn for_kafka_tool() -> Self {
        let out = Self::new(Format::Table);
        Self { is_verbatim: !out.live, ..out }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.live
    }

    /// Prints rows as a table of `columns`, or in full as JSON or YAML.
    pub(crate) fn rows(&mut self, columns: &[&str], rows: Vec<Value>) -> Outcome {
        match self.format {
            Format::Table => self.text(&table(columns, &rows)),
            _ => self.value(&Value::Array(rows)),
        }
    }

    /// Prints `text()` if the output format is table, and `value` if it is JSON or YAML.
    pub(crate) fn report(&mut self, value: &Value, text: impl FnOnce() -> String) -> Outcome {
        match self.format {
            Format::Table => self.text(&text()),
            _ => self.value(value),
        }
    }

    /// Prints text, adding a final newline if it has none.
    pub(crate) fn text(&mut self, text: &str) -> Outcome {
        if text.is_empty() {
            return Ok(());
        }
        self.escaped(text)?;
        if text.ends_with('\n') { self.end_line() } else { self.line("") }
    }

    /// Prints one `text(value)` per value if the output format is table, or else one JSON or YAML array.
    pub(crate) fn report_each(&mut self, values: &[Value], text: fn(&Value) -> String) -> Outcome {
        self.report(&values.into(), || values.iter().map(text).collect::<Vec<_>>().join("\n"))
    }

    /// Prints a line if the output format is table; prints nothing for JSON and YAML.
    pub(crate) fn note(&mut self, text: &str) -> Outcome {
        if self.format == Format::Table { self.line(&with_selection(text)) } else { Ok(()) }
    }

    pub(crate) fn line(&mut self, text: &str) -> Outcome {
        self.escaped(text)?;
        self.raw(b"\n")?;
        self.end_line()
    }

    fn escaped(&mut self, text: &str) -> Outcome {
        let text = if self.is_verbatim { text.into() } else { escape_lines(text) };
        self.raw(text.as_bytes())
    }

    /// Lets a check go on after its reader has closed the pipe, so that the exit code is its verdict.
    pub(crate) fn outlive_reader(&mut self) {
        self.to.get_mut().outlives_reader = true;
    }

    /// Prints bytes without escaping.
    pub(crate) fn raw(&mut self, bytes: &[u8]) -> Outcome {
        self.to.write_all(bytes).map_err(|error| output_error(&error))
    }

    /// Flushes a finished line if the output is a terminal.
    pub(crate) fn end_line(&mut self) -> Outcome {
        if self.live { self.flush() } else { Ok(()) }
    }

    pub(crate) fn flush(&mut self) -> Outcome {
        self.to.flush().map_err(|error| output_error(&error))
    }

    /// Prints one item of a stream, as a JSON line or a YAML list item.
    pub(crate) fn item(&mut self, value: &Value) -> Outcome {
        if self.format != Format::Yaml {
            let line = value.to_string();
            // Escape only on a terminal, so that piped records stay unchanged.
            let line = if self.live { escape_json(&line) } else { line.as_str().into() };
            self.raw(line.as_bytes())?;
            return self.line("");
        }
        self.value(&Value::Array(vec![value.clone()]))
    }

    fn value(&mut self, value: &Value) -> Outcome {
        match self.format {
            Format::Yaml => {
                let mut text = String::new();
                yaml(value, 0, &mut text);
                self.text(&escape_json(&text))
            }
            _ => {
                let text = serde_json::to_string_pretty(value).unwrap_or_default();
                self.line(&escape_json(&text))
            }
        }
    }
}

/// The heading of a column: its JSON field name, or the conventional term where the two differ.
fn heading(field: &str) -> String {
    let term = match field {
        "behind" => "lag",
        "found" => "details",
        "kind" => "type",
        "leads" => "leaders",
        "refused" => "error",
        "rule" => "permission",
        "since" => "started",
        "size_bytes" => "size",
        "until" => "deadline",
        "why" | "why_not" => "reason",
        other => other,
    };
    term.to_uppercase().replace('_', "-")
}

/// Formats a table with aligned columns. Numbers are right-aligned.
pub(crate) fn table(columns: &[&str], rows: &[Value]) -> String {
    let header: Vec<String> = columns.iter().map(|name| heading(name)).collect();
    let cells: Vec<Vec<String>> =
        rows.iter().map(|row| columns.iter().map(|name| cell(row.get(*name))).collect()).collect();
    let width = |at: usize| {
        let all = cells.iter().chain([&header]).filter_map(|row| row.get(at));
        all.map(|text| text.width()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let is_numeric = |name: &&str| {
        let mut values =
            rows.iter().filter_map(|row| row.get(*name)).filter(|value| !value.is_null());
        values.next().is_some_and(Value::is_number) && values.all(Value::is_number)
    };
    let right: Vec<bool> = columns.iter().map(is_numeric).collect();
    let mut text = String::new();
    for row in std::iter::once(&header).chain(&cells) {
        let mut line = String::new();
        for ((cell, width), right) in row.iter().zip(&widths).zip(&right) {
            let pad = " ".repeat(width.saturating_sub(cell.width()));
            let (before, after) = if *right { (pad.as_str(), "") } else { ("", pad.as_str()) };
            line.extend([before, cell, after, "  "]);
        }
        text.extend([line.trim_end(), "\n"]);
    }
    text
}

/// The elements of an array field; empty if there is no such array.
pub(crate) fn array<'a>(value: &'a Value, field: &str) -> &'a [Value] {
    value.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Formats a value as a single-line table cell.
pub(crate) fn cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) if text.is_empty() => "-".to_owned(),
        Some(Value::String(text)) => escape(text).into_owned(),
        Some(Value::Bool(yes)) => if *yes { "yes" } else { "no" }.to_owned(),
        Some(Value::Array(items)) => {
            let items: Vec<_> = items.iter().map(|item| cell(Some(item))).collect();
            if items.is_empty() { "-".to_owned() } else { items.join(",") }
        }
        Some(Value::Object(members)) => {
            let member =
                |(key, value): (&String, _)| format!("{}={}", escape(key), cell(Some(value)));
            let members: Vec<_> = members.iter().map(member).collect();
            if members.is_empty() { "-".to_owned() } else { members.join(" ") }
        }
        Some(number) => number.to_string(),
    }
}

/// Appends a value as block-style YAML, indented by `indent` spaces.
fn yaml(value: &Value, indent: usize, out: &mut String) {
    let pad = " ".repeat(indent);
    match value {
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                let mut inner = String::new();
                yaml(item, indent + 2, &mut inner);
                out.extend([&pad, "- ", inner.trim_start_matches(' ')]);
            }
        }
        Value::Object(members) if !members.is_empty() => {
            for (key, value) in members {
                out.push_str(&pad);
                out.push_str(&scalar(key));
                let nested = match value {
                    Value::Array(items) => !items.is_empty(),
                    Value::Object(members) => !members.is_empty(),
                    _ => false,
                };
                if nested {
                    out.push_str(":\n");
                    yaml(value, indent + 2, out);
                } else {
                    out.push_str(": ");
                    yaml(value, 0, out);
                }
            }
        }
        Value::Array(_) => out.push_str(&format!("{pad}[]\n")),
        Value::Object(_) => out.push_str(&format!("{pad}{{}}\n")),
        Value::String(text) => out.push_str(&format!("{pad}{}\n", scalar(text))),
        other => out.push_str(&format!("{pad}{other}\n")),
    }
}

/// Formats a YAML string, quoting it unless the plain form is unambiguous.
fn scalar(text: &str) -> String {
    let plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-./".contains(&b))
        && !matches!(
            text.to_ascii_lowercase().as_str(),
            "y" | "yes" | "n" | "no" | "true" | "false" | "on" | "off" | "null"
        );
    if plain { text.to_owned() } else { Value::from(text).to_string() }
}

/// Formats a byte count with a binary unit, such as MiB.
pub(crate) fn show_bytes(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < units.len() {
        value /= 1024.0;
        unit += 1;
    }
    let name = units.get(unit).copied().unwrap_or_default();
    if unit == 0 { format!("{bytes} B") } else { format!("{value:.1} {name}") }
}

/// Formats partitions in order, as one `topic:0,1` per topic with `separator` between the indexes.
pub(crate) fn partition_lists(partitions: &[TopicPartition], separator: &str) -> Vec<String> {
    let mut partitions: Vec<_> = partitions.iter().collect();
    partitions.sort();
    let topics = by_topic(partitions.into_iter().map(|partition| (partition, ())));
    let one = |(topic, parts): (&str, Vec<(i32, ())>)| {
        let indexes: Vec<_> = parts.iter().map(|(index, ())| index.to_string()).collect();
        format!("{topic}:{}", indexes.join(separator))
    };
    topics.into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_table_has_columns_of_equal_width_and_numbers_to_the_right() {
        let rows = [
            json!({"topic": "a", "end_offset": 1, "isr": [1, 2], "ok": true}),
            json!({"topic": "longer", "end_offset": 1000, "isr": [], "ok": null}),
        ];
        let want = "\
TOPIC   END-OFFSET  ISR  OK
a                1  1,2  yes
longer        1000  -    -
";
        assert_eq!(table(&["topic", "end_offset", "isr", "ok"], &rows), want);
        assert_eq!(table(&["a", "b"], &[]), "A  B\n");
        assert_eq!(table(&["behind", "why_not"], &[]), "LAG  REASON\n");
    }

    #[test]
    fn yaml_quotes_what_would_be_read_as_something_else() {
        let value =
            json!([{"name": "a-b", "id": "12", "no": "yes", "x": [], "y": {"k": [1, null]}}]);
        let mut text = String::new();
        yaml(&value, 0, &mut text);
        let want = "\
- name: a-b
  id: \"12\"
  \"no\": \"yes\"
  x: []
  \"y\":
    k:
      - 1
      - null
";
        assert_eq!(text, want);
    }

    #[test]
    fn sizes_have_a_unit() {
        assert_eq!(show_bytes(1023), "1023 B");
        assert_eq!(show_bytes(1536), "1.5 KiB");
        assert_eq!(show_bytes(5 << 30), "5.0 GiB");
    }
}
