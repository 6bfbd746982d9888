//! Selects the message of a Protobuf record by its indexes or its name.

use prost_reflect::MessageDescriptor;
use prost_reflect::prost::encoding::encode_varint;

use super::protobuf_json;
use crate::IsLate;
use crate::protobuf::pool::Pool;

/// A compiled schema file, which may define several message types.
pub(super) struct Schema(pub(super) Pool);

impl Schema {
    /// Decodes a record to JSON text.
    pub(super) fn read(&self, mut record: &[u8], is_late: IsLate<'_>) -> Result<String, String> {
        let message = self.message(&mut record);
        let message = message
            .ok_or("the record refers to a message type that is not in its Protobuf schema")?;
        protobuf_json::read(message, record, is_late)
    }

    /// Reads the message indexes that precede the data: the index of a message in the file, then those of
    /// nested messages.
    fn message(&self, record: &mut &[u8]) -> Option<MessageDescriptor> {
        let count = varint(record).filter(|count| *count <= super::json::DEPTH_MAX)?;
        let indexes = (0..count).map(|_| varint(record)).collect::<Option<Vec<_>>>()?;
        // An empty list is the short form of `[0]`, the first message.
        let indexes = if indexes.is_empty() { vec![0] } else { indexes };
        self.0.descriptors.get_message_by_name(self.0.messages.get(&indexes)?)
    }

    /// The full names of the messages that are not nested.
    pub(super) fn top_level_messages(&self) -> Vec<&str> {
        let messages = self.0.messages.iter().filter(|(indexes, _)| indexes.len() == 1);
        messages.map(|(_, name)| name.trim_start_matches('.')).collect()
    }

    /// Finds a message by its name, by default the first one, and appends its indexes to `prefix`.
    pub(super) fn select(
        &self,
        name: Option<&str>,
        prefix: &mut Vec<u8>,
    ) -> Option<MessageDescriptor> {
        let Pool { descriptors, scope, messages } = &self.0;
        let find = |wanted: String| messages.iter().find(|(_, name)| **name == wanted);
        let (indexes, name) = match name {
            Some(name) => find(format!("{scope}.{name}"))
                .or_else(|| find(format!(".{}", name.trim_start_matches('.')))),
            None => messages.first_key_value(),
        }?;
        // `[0]` has no count, so its one byte reads as the empty list. Doubling a number is its zigzag encoding.
        let count = (*indexes != [0]).then_some(indexes.len());
        count.iter().chain(indexes).for_each(|number| encode_varint(2 * *number as u64, prefix));
        descriptors.get_message_by_name(name)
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
    use crate::protobuf::compile::ROOT_FILE;
    use crate::records::samples::Sample;

    const FILE: &str = r#"syntax = "proto3"; package exam;
        import "google/protobuf/timestamp.proto"; import "person.proto";
        message Order { int64 id = 1; Person by = 2; google.protobuf.Timestamp at = 3; message Line { string item = 1; } }
        message Other { bool yes = 1; }"#;
    const PERSON: &str = r#"syntax = "proto3"; package exam; message Person { string name = 1; }"#;

    #[test]
    fn a_record_is_read_by_the_message_that_it_names() {
        let parts = vec![("person.proto".to_owned(), PERSON.to_owned())];
        let schema = Sample::protobuf(FILE, &parts).unwrap();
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
        assert!(Sample::protobuf("message", &[]).is_err());
    }

    fn read(body: &str, record: &[u8]) -> String {
        let schema = Sample::protobuf(&format!("syntax = 'proto3'; {body}"), &[]);
        schema.and_then(|schema| schema.read(record)).unwrap_or_else(|error| error)
    }

    #[test]
    fn a_deeply_nested_option_is_rejected_before_it_overflows_the_stack() {
        let types = "import 'google/protobuf/descriptor.proto'; message R { R a = 1; }
            extend google.protobuf.MessageOptions { R x = 5000; }";
        let too_deep = "nests more than 40 levels";
        for (option, want) in [
            (format!("= {}{{}}{}", "{a:".repeat(20_000), "}".repeat(20_000)), too_deep),
            (format!("{} = {{}}", ".(a)".repeat(20_000)), too_deep),
            (format!("{} = {{}}", ".a".repeat(20_000)), "expected a name"),
        ] {
            let error = read(&format!("{types} message A {{ option (x){option}; }}"), b"\0");
            assert!(error.contains(want), "{error}");
        }
    }

    #[test]
    fn message_indexes_count_only_the_messages_in_the_text() {
        let rest = "message B { string b = 1; } message C { string c = 1; } }";
        let implicit = format!("message A {{ map<string, string> m = 1; {rest}");
        assert_eq!(read(&implicit, b"\x04\0\0\n\x01x"), r#"{"b":"x"}"#);
        assert_eq!(read(&implicit, b"\x04\0\x02\n\x01x"), r#"{"c":"x"}"#);
        assert!(read(&implicit, b"\x04\0\x04").contains("not in its Protobuf schema"));
        let explicit = format!(
            "message A {{ repeated MEntry m = 1; message MEntry {{ option map_entry = true;
                string key = 1; string value = 2; }} {rest}"
        );
        assert_eq!(read(&explicit, b"\x04\0\x02\n\x01x"), r#"{"b":"x"}"#);
    }

    #[test]
    fn an_import_named_like_a_common_file_does_not_replace_the_schema() {
        let root = "syntax = 'proto3'; import 'schema.proto'; message A { string a = 1; }";
        let parts = vec![("schema.proto".to_owned(), PERSON.to_owned())];
        let schema = Sample::protobuf(root, &parts).unwrap();
        assert_eq!(schema.read(b"\0\n\x01x").unwrap(), r#"{"a":"x"}"#);
    }

    #[test]
    fn a_reference_may_have_the_name_of_the_root_or_a_built_in_file() {
        for name in [ROOT_FILE, "confluent/types/decimal.proto"] {
            let root =
                format!("import '{name}'; message A {{ optional confluent.type.Decimal a = 1; }}");
            let parts =
                [(name.to_owned(), "package confluent.type; message Decimal {}".to_owned())];
            assert_eq!(Sample::protobuf(&root, &parts).unwrap().read(&[0]).unwrap(), "{}");
        }
    }

    #[test]
    fn a_well_known_type_may_be_copied_but_not_changed() {
        let own = |body: &str, record| read(&format!("package google.protobuf; {body}"), record);
        let copy = "message Duration { int64 seconds = 1; int32 nanos = 2; }";
        assert_eq!(own(copy, b"\0\x08\x03"), r#""3s""#);
        let copy = "message Struct { map<string, Value> fields = 1; } enum NullValue { NULL_VALUE = 0; }
            message ListValue { repeated Value values = 1; }
            message Value { oneof kind { NullValue null_value = 1; double number_value = 2; string string_value = 3;
                bool bool_value = 4; Struct struct_value = 5; ListValue list_value = 6; } }";
        assert_eq!(own(copy, b"\0\n\x07\n\x01k\x12\x02\x20\x01"), r#"{"k":true}"#);
        for body in [
            "message Struct { map<string, bytes> fields = 1; }",
            "message ListValue { bytes values = 1; }",
            "message Any { string type_url = 1; Any value = 2; }",
            "message Value { M string_value = 3; } message M { repeated M m = 4; }",
        ] {
            assert!(own(body, b"\0").contains("other fields than the standard ones"), "{body}");
        }
    }

    #[test]
    fn the_built_in_files_need_no_references() {
        let imports: String = crate::protobuf::imports::files()
            .map(|(name, _)| format!("import '{name}';"))
            .collect();
        let body = format!(
            r#"{imports} message A {{
                option (confluent.message_meta).doc = "a";
                google.type.Date day = 1 [(confluent.field_meta) = {{ tags: ["PII"],
                    params: [{{ key: "k", value: "v" }}] }}];
                confluent.type.Decimal price = 2; }}"#
        );
        assert_eq!(
            read(&body, b"\0\n\x02\x10\x07\x12\x06\n\x02\x04\xd2\x18\x02"),
            r#"{"day":{"year":0,"month":7,"day":0},"price":"12.34"}"#
        );
    }

    #[test]
    fn values_without_a_standard_form_are_shown_and_labelled() {
        let body = "import 'google/protobuf/any.proto'; import 'google/protobuf/timestamp.proto';
            import 'google/protobuf/wrappers.proto';
            message A { google.protobuf.Any any = 1; google.protobuf.Timestamp at = 2;
                google.protobuf.Int64Value count = 3; }
            message B { map<int32, E> m = 1; enum E { NO = 0; YES = 1; } }";
        for (record, want) in [
            (
                &b"\0\n\x08\n\x03x/Y\x12\x01\xff"[..],
                r#"{"any":{"@type":"x/Y","@value_base64":"/w=="}}"#,
            ),
            (b"\0\n\x05\n\x03x/B", r#"{"any":{"@type":"x/B","m":{}}}"#),
            (b"\0\x12\x02\x08\x01", r#"{"at":"1970-01-01T00:00:01Z"}"#),
            (
                b"\0\x12\x0a\x08\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
                r#"{"at":{"seconds":"9223372036854775807","nanos":0}}"#,
            ),
            (b"\0\x1a\0", r#"{"count":"0"}"#),
            (b"\0\x20\x01", r#"{"@unknown_fields_base64":"IAE="}"#),
            (b"\x02\x02\n\x04\x08\x02\x10\x01\n\x04\x08\x01\x10\x09", r#"{"m":{"1":9,"2":"YES"}}"#),
        ] {
            assert_eq!(read(body, record), want);
        }
    }
}
