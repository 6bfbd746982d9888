//! The console's decoders of Avro, Protobuf and JSON records: bounded JSON text, or an error.

#[path = "../../crates/console/src/schemas/avro.rs"]
mod avro;
#[path = "../../crates/console/src/schemas/json.rs"]
mod json;
#[path = "../../crates/console/src/schemas/numbers.rs"]
mod numbers;
#[path = "../../crates/console/src/schemas/protobuf.rs"]
mod protobuf;
#[path = "../../crates/console/src/schemas/protobuf_imports.rs"]
mod protobuf_imports;
#[path = "../../crates/console/src/schemas/protobuf_json.rs"]
mod protobuf_json;
#[path = "../../crates/console/src/schemas/protobuf_limits.rs"]
mod protobuf_limits;
#[path = "../../crates/console/src/schemas/protobuf_nesting.rs"]
mod protobuf_nesting;
#[path = "../../crates/console/src/schemas/samples.rs"]
mod samples;

/// `format, record`.
pub fn records(data: &[u8]) {
    let _ = samples::decode(data);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    samples::seeds()
}
