//! Escapes the fields of log lines, so that a name chosen by a client cannot add a line or a terminal escape
//! sequence, and makes the commands in them select this node's cluster.

use std::sync::OnceLock;
use std::{fmt, io};

use ottla_client::Address;
use ottla_client::advice::{command_start, with_start};
use ottla_client::text::{escape, escape_json};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};

/// The address that selects the cluster in advised commands; unset on a dedicated controller, and until a broker is ready.
static BOOTSTRAP_SERVER: OnceLock<String> = OnceLock::new();

/// Formats the fields of the text format.
pub(crate) struct EscapedFields;

/// Wraps the destination of the JSON format, whose serializer leaves DEL, C1 controls and bidirectional overrides.
pub(crate) struct EscapedJson<W>(pub(crate) W);

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape(&with_cluster(&text)))
    }
}

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for EscapedJson<M> {
    type Writer = EscapedJson<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        EscapedJson(self.0.make_writer())
    }
}

impl<W: io::Write> io::Write for EscapedJson<W> {
    /// The formatter passes a whole line at once.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        self.0.write_all(escape_json(&with_cluster(&text)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Makes the commands in later log lines select the cluster through this address.
pub(crate) fn set_bootstrap_server(address: &Address) {
    BOOTSTRAP_SERVER.get_or_init(|| address.to_string());
}

/// Without an address, a command gets a placeholder, so that it fails instead of reaching the user's default cluster.
fn with_cluster(text: &str) -> String {
    let address = BOOTSTRAP_SERVER.get().map_or("HOST:PORT", String::as_str);
    with_start(text, &command_start(&[("-b", address.to_owned())]))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::Arc;

    use tracing_subscriber::fmt::writer::BoxMakeWriter;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_name_cannot_forge_a_line() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).fmt_fields(EscapedFields);
        let name = "a\r\nERROR\u{202e}";
        tracing::subscriber::with_default(log.with_writer(Arc::new(writer)).finish(), || {
            tracing::error!(group = %name, "user {name}");
        });
        let mut line = String::new();
        reader.read_to_string(&mut line).unwrap();
        assert!(
            line.ends_with("user a\\r\\nERROR\\u{202e} group=a\\r\\nERROR\\u{202e}\n"),
            "{line}"
        );
    }

    #[test]
    fn a_json_line_has_no_control_character_and_keeps_its_meaning() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let layer = crate::logging::layer("json", BoxMakeWriter::new(Arc::new(writer)), false);
        let name = "a\u{1b}\u{7f}\u{9b}\u{202e}";
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::error!(group = %name, "joined");
        });
        let mut line = String::new();
        reader.read_to_string(&mut line).unwrap();
        assert!(line.trim_end().bytes().all(|byte| matches!(byte, b' '..=b'~')), "{line:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap()["group"], name);
    }
}
