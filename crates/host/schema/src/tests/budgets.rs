//! Encoding and decoding within a node's limits.

use std::cell::Cell;

use ottla_protocol::ids::Monotonic;

use super::{OneSchema, encoder};
use crate::Format::{self, Avro, Json, Protobuf};
use crate::records::{PatternEngine, Reader, Registry};

const STRUCT: &str = "syntax='proto3'; import 'google/protobuf/struct.proto';
    import 'google/protobuf/field_mask.proto';
    message M { google.protobuf.Struct data=1; google.protobuf.FieldMask mask=2; M next=3; repeated int32 all=4; }";

/// The skipped checks, or the error message.
fn encode(format: Format, schema: &str, record: &str) -> Result<Vec<String>, String> {
    let encoder = encoder(&OneSchema(format, schema.to_owned()), None);
    let encoded = encoder.encode(&record.replace('\'', "\""), &|| false);
    encoded.map(|encoded| encoded.unchecked).map_err(|error| error.to_string())
}

fn numbers(count: usize) -> String {
    format!("[{}1]", "1,".repeat(count))
}

#[test]
fn a_skipped_check_is_reported_and_never_rejects_a_record() {
    let unknown = r"{'pattern':'(a)\\1'}";
    for (schema, record, skipped) in [
        ("@", "'ab'", Some(1)),
        ("{'not':@}", "'aa'", Some(1)),
        ("{'if':@,'then':false,'else':false}", "'aa'", Some(1)),
        ("{'oneOf':[@,{'type':'string'}]}", "'ab'", Some(1)),
        ("{'oneOf':[@,{},{}]}", "'ab'", None),
        ("{'anyOf':[@,{'type':'string'}]}", "'ab'", Some(0)),
        ("{'not':{'allOf':[@,false]}}", "'ab'", Some(0)),
        ("{'items':@,'contains':@}", "['ab','ac']", Some(1)),
        ("{'items':@,'maxItems':1}", "['ab','ac']", None),
        (
            r"{'patternProperties':{'(a)\\1':false},'additionalProperties':false}",
            "{'a':1}",
            Some(1),
        ),
        ("{'patternProperties':{'^b':{}},'additionalProperties':false}", "{'a':1}", None),
        ("{'oneOf':[{'format':'date'},{'format':'email'}]}", "'a@b'", Some(1)),
        ("{'contains':false,'minContains':0}", "[1]", Some(1)),
        (
            "{'not':{'$ref':'#/$defs/a'},'$defs':{'a':{'required':[],'unevaluatedProperties':false}}}",
            "{'x':1}",
            Some(1),
        ),
        ("{'minContains':2,'unevaluatedItems':false}", "[]", Some(2)),
        (r"{'pattern':'(?=.*\\d)[a-z]'}", "'a1'", Some(0)),
        (r"{'pattern':'(?=.*\\d)[a-z]'}", "'ab'", None),
        (r"{'pattern':'(?=.*\\d)[a-z]'}", &format!("'{}'", "a".repeat(5000)), Some(1)),
    ] {
        let found = encode(Json, &schema.replace('@', unknown), record);
        assert_eq!(found.as_ref().ok().map(Vec::len), skipped, "{schema}: {found:?}");
    }
}

#[test]
fn a_record_that_exceeds_the_budget_is_rejected() {
    let deep = format!("{}{{'all':{}}}{}", "{'next':".repeat(90), numbers(30_000), "}".repeat(90));
    for record in [
        format!("{{'data':{{'a':{}}}}}", numbers(50_000)),
        format!("{{'mask':'{}a'}}", "a,".repeat(200_000)),
        deep,
    ] {
        let error = encode(Protobuf, STRUCT, &record).unwrap_err();
        assert_eq!(error, "the record needs more than 32 MiB of memory; simplify it");
    }
    assert!(encode(Protobuf, STRUCT, &format!("{{'all':{}}}", numbers(30_000))).is_ok());
    let decimal = "{'type':'bytes','logicalType':'big-decimal'}";
    let accepts = |digits| encode(Avro, decimal, &format!("'{}'", "7".repeat(digits))).is_ok();
    assert!(accepts(25_000) && !accepts(25_001));
}

#[test]
fn the_cli_has_no_memory_limit_and_its_own_patterns() {
    struct Never;
    impl PatternEngine for Never {
        fn is_match(&self, _: &str, _: &str) -> Result<bool, String> {
            Ok(false)
        }
    }
    let accepts = |format, schema: &str, record: &str| {
        let encoder = encoder(&OneSchema(format, schema.to_owned()), None);
        encoder.encode_unlimited(record, &Never, &|| false).is_ok()
    };
    assert!(accepts(Protobuf, STRUCT, &format!(r#"{{"data":{{"a":{}}}}}"#, numbers(50_000))));
    assert!(!accepts(Json, "{'pattern':'a'}", r#""a""#));
}

#[test]
fn a_slow_record_is_not_decoded() {
    let fields: String = (1..=5000).map(|number| format!("int32 f{number}={number};")).collect();
    let oneof = format!("syntax='proto3'; message M {{ oneof o {{ {fields} }} }}");
    for (format, schema, data, step_ms) in [
        (Avro, "{'type':'array','items':'null'}", vec![0xc0, 0x84, 0x3d, 0], 1000),
        (Protobuf, STRUCT, [&[0][..], &[26, 6, 26, 4, 26, 2, 26, 0]].concat(), 1000),
        (Protobuf, &oneof, [vec![0], [8, 1].repeat(2000)].concat(), 0),
    ] {
        let registry = Registry::new(Box::new(OneSchema(format, schema.to_owned())));
        let (now, step) = (Cell::new(Monotonic(0)), Cell::new(0));
        let clock = || now.replace(now.get().plus_millis(step.get()));
        let mut reader = Reader::new(&registry, &clock, false);
        assert!(reader.describe(&[0, 0, 0, 0, 7, 0], None).unwrap().value.is_ok());
        step.set(step_ms);
        let described = reader.describe(&[&[0, 0, 0, 0, 7][..], &data].concat(), None).unwrap();
        assert_eq!(described.value.unwrap_err(), "decoding the record takes too long");
    }
}
