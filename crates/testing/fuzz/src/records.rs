//! The decoders of Avro, Protobuf and JSON records: bounded JSON text, or an error.

/// `format, record`.
pub fn records(data: &[u8]) {
    let _ = ottla_schema::records::samples::decode(data);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    ottla_schema::records::samples::seeds()
}
