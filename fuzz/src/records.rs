//! The console's decoders of Avro, Protobuf and JSON records: bounded JSON text, or an error.

/// `format, record`.
pub fn records(data: &[u8]) {
    let _ = ottla_console::schema_samples::decode(data);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    ottla_console::schema_samples::seeds()
}
