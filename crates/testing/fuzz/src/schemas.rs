//! The parsers, printers and compatibility checks of Avro, JSON Schema and Protobuf.

pub(crate) use ottla_schema::samples::seeds;

/// `format, schema`.
pub fn schemas(data: &[u8]) {
    ottla_schema::samples::check(data);
}
