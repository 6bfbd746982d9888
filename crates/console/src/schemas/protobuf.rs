//! Decodes Protobuf records to JSON.

use prost_reflect::{DescriptorPool, MessageDescriptor, SerializeOptions};
use protox::Compiler;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};

use super::json::Text;
use super::protobuf_limits::decode;

/// The file name under which the schema is compiled, next to the files that it imports.
const ROOT_FILE: &str = "schema.proto";

/// A compiled schema file, which may define several message types.
pub(super) struct Schema {
    pool: DescriptorPool,
}

/// The names and sources of the files from the registry.
struct Files(Vec<(String, String)>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let found = self.0.iter().find(|(known, _)| known == name);
        let (name, text) = found.ok_or_else(|| protox::Error::file_not_found(name))?;
        File::from_source(name, text)
    }
}

impl Schema {
    pub(super) fn new(schema: String, mut parts: Vec<(String, String)>) -> Result<Self, String> {
        parts.push((ROOT_FILE.to_owned(), schema));
        let mut files = ChainFileResolver::new();
        files.add(Files(parts));
        files.add(GoogleFileResolver::new());
        let mut compiler = Compiler::with_file_resolver(files);
        compiler.include_imports(true);
        compiler.open_file(ROOT_FILE).map_err(|error| error.to_string())?;
        Ok(Self { pool: compiler.descriptor_pool() })
    }

    /// Decodes a record to JSON text.
    pub(super) fn read(&self, mut record: &[u8]) -> Result<String, String> {
        let message = self.message(&mut record);
        let message = message
            .ok_or("the record refers to a message type that is not in its Protobuf schema")?;
        let read = decode(message, record)?;
        let options = SerializeOptions::new().skip_default_fields(false).use_proto_field_name(true);
        let mut text = Text::default();
        let written =
            read.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options);
        text.finish(written.map_err(|error| error.to_string()))
    }

    /// Reads the message indexes that precede the data: the index of a message in the file, then those of
    /// nested messages.
    fn message(&self, record: &mut &[u8]) -> Option<MessageDescriptor> {
        let count = varint(record)?;
        let indexes = (0..count).map(|_| varint(record)).collect::<Option<Vec<_>>>()?;
        // An empty list is the short form of `[0]`, the first message.
        let (first, inner) = indexes.split_first().unwrap_or((&0, &[]));
        let file = self.pool.get_file_by_name(ROOT_FILE)?;
        let outer = file.messages().nth(*first)?;
        inner.iter().try_fold(outer, |message, index| message.child_messages().nth(*index))
    }
}

/// Reads a zigzag varint of up to three bytes; `None` if it is negative.
fn varint(rest: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in [0, 7, 14] {
        let byte = rest.split_off_first()?;
        number |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return (number & 1 == 0).then_some(number >> 1);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"syntax = "proto3"; package exam;
        import "google/protobuf/timestamp.proto"; import "person.proto";
        message Order { int64 id = 1; Person by = 2; google.protobuf.Timestamp at = 3; message Line { string item = 1; } }
        message Other { bool yes = 1; }"#;
    const PERSON: &str = r#"syntax = "proto3"; package exam; message Person { string name = 1; }"#;

    #[test]
    fn a_record_is_read_by_the_message_that_it_names() {
        let parts = vec![("person.proto".to_owned(), PERSON.to_owned())];
        let schema = Schema::new(FILE.to_owned(), parts).unwrap();
        for (record, want) in [
            (
                &[0, 8, 7, 18, 5, 10, 3, b'B', b'o', b'b'][..],
                serde_json::json!({"id": "7", "by": {"name": "Bob"}}),
            ),
            (&[2, 2, 8, 1], serde_json::json!({"yes": true})),
            (&[4, 0, 0, 10, 1, b'x'], serde_json::json!({"item": "x"})),
        ] {
            assert_eq!(
                serde_json::from_str::<serde_json::Value>(&schema.read(record).unwrap()).unwrap(),
                want
            );
        }
        for record in [&[][..], &[4, 0], &[2, 8], &[0, 8], &[0, 18, 255, 255]] {
            assert!(schema.read(record).is_err(), "{record:?}");
        }
        assert!(Schema::new("message".to_owned(), Vec::new()).is_err());
    }
}
