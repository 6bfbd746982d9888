mod budgets;

use std::cell::Cell;

use ottla_protocol::ids::Monotonic;
use ottla_testkit::Rng;
use serde_json::json;

use crate::Format::{Avro, Json, Protobuf};
use crate::records::{Encoder, LookupError, Reader, Registry, SchemaVersion, Source};
use crate::{Error, Form, Format, IsLate, Origin, Policy, Schema, Sources, samples, subject};

fn parse_with(format: Format, text: &str, references: &[(&str, &str)]) -> Result<Schema, Error> {
    Schema::parse(format, Sources { text, references, origin: Origin::New }, &|| false)
}

/// The tests write JSON with single quotes.
fn parse(format: Format, text: &str) -> Result<Schema, Error> {
    parse_with(format, &text.replace('\'', "\""), &[])
}

fn print(format: Format, text: &str, form: Form) -> String {
    parse(format, text).unwrap().print(form, &|| false).unwrap().replace('"', "'")
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

/// Each row has the writer's and the reader's part of `template`, and the violated rule with its path.
fn assert_verdicts(format: Format, template: &str, rows: &str) {
    for row in rows.trim().lines() {
        let parts: Vec<_> = row.split('|').map(str::trim).collect();
        let [writer, reader] =
            [0, 1].map(|at| parse(format, &template.replace('@', parts[at])).unwrap());
        let found = reader.check_reads(&writer, Policy::Strict, &|| false).unwrap();
        assert_eq!(
            found.map_or("ok".to_owned(), |found| found.rule.to_owned() + &found.path),
            parts[2],
            "{row}"
        );
    }
}

#[test]
fn an_avro_incompatibility_names_its_field_and_rule() {
    let rows = "
        'int' | ['null','double'] | ok
        'long' | 'int' | TYPE_MISMATCH/f
        ['null','int'] | ['int'] | MISSING_UNION_BRANCH/f
        'int' | 'int'},{'name':'g','type':'int' | READER_FIELD_MISSING_DEFAULT_VALUE/g
        'int' | 'int'},{'name':'g','type':'int','default':1 | ok
        {'type':'fixed','name':'a.F','size':1} | {'type':'fixed','name':'b.F','size':2} | FIXED_SIZE_MISMATCH/f
        {'type':'fixed','name':'F','size':1} | {'type':'fixed','name':'G','size':1} | NAME_MISMATCH/f
        {'type':'fixed','name':'F','size':1} | {'type':'fixed','name':'G','size':1,'aliases':['F']} | ok
        {'type':'enum','name':'E','symbols':['A','B']} | {'type':'enum','name':'E','symbols':['A']} | MISSING_ENUM_SYMBOLS/f";
    assert_verdicts(
        Avro,
        &record("R", "{'name':'next','type':['null','R']},{'name':'f','type':@}"),
        rows,
    );
}

#[test]
fn a_protobuf_incompatibility_names_its_field_and_rule() {
    let rows = "
        int32 a = 1; | enum E { Z = 0; } E b = 1; string c = 2; | ok
        int32 a = 1; | sint32 a = 1; | FIELD_SCALAR_KIND_CHANGED/p.M/a
        bytes a = 1; | M a = 1; | FIELD_KIND_CHANGED/p.M/a
        message N {} N a = 1; | message N {} M a = 1; | FIELD_NAMED_TYPE_CHANGED/p.M/a
        map<string, M> a = 1; | map<int32, M> b = 1; | FIELD_SCALAR_KIND_CHANGED/p.M/b
        message N {} | | MESSAGE_REMOVED/p.M.N
        | required bool a = 1; | REQUIRED_FIELD_ADDED/p.M
        repeated bool a = 1; | optional bool a = 1; | FIELD_NUMERIC_LABEL_CHANGED/p.M/a
        bool a = 1; | oneof o { bool a = 1; bool b = 2; } | ok
        bool a = 1; | oneof o { string a = 1; } | FIELD_SCALAR_KIND_CHANGED/p.M/a
        bool a = 1; bool b = 2; | oneof o { bool a = 1; bool b = 2; } | MULTIPLE_FIELDS_MOVED_TO_ONEOF/p.M
        oneof o { bool a = 1; bool b = 2; } | oneof o { bool a = 1; } | ONEOF_FIELD_REMOVED/p.M";
    assert_verdicts(Protobuf, "package p; message M { @ }", rows);
}

#[test]
fn a_json_schema_incompatibility_names_its_field_and_rule() {
    let rows = "
        'type':'integer' | 'type':['null','number'] | ok
        'type':'number' | 'type':'integer' | TYPE_NARROWED/f
        'maxLength':9 | 'maxLength':8 | MAX_LENGTH_DECREASED/f
        'multipleOf':0.3 | 'multipleOf':0.1 | ok
        'enum':[1,2] | 'enum':[1.0] | ENUM_ARRAY_NARROWED/f
        'type':'object' | 'properties':{'a':{'const':1}} | OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL/f/a
        'additionalProperties':false | 'properties':{'a':{'const':1}} | ok
        'properties':{'a':{}} | 'additionalProperties':false | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL/f/a
        'properties':{'a':{}} | 'properties':{'a':{}},'required':['a'] | REQUIRED_ATTRIBUTE_ADDED/f/a
        'patternProperties':{'^a':{}} | 'properties':{'ab':{'type':'null'}} | TYPE_CHANGED/f/ab
        'items':[{}] | 'items':[{},{'const':1}] | ITEM_ADDED_TO_OPEN_CONTENT_MODEL/f/1
        'anyOf':[{'maximum':1},{'maximum':5}] | 'anyOf':[{'maximum':5},{'maximum':2}] | ok
        'allOf':[{'const':1}] | 'allOf':[{'const':1},{'const':1}] | ok
        'type':'string','enum':['a'] | 'oneOf':[{'type':'null'},{'type':'string','enum':['a']}] | ok
        'not':{'maximum':1} | 'not':{'maximum':2} | NOT_TYPE_EXTENDED/f";
    assert_verdicts(Json, "{'properties':{'again':{'$ref':'#'},'f':{@}}}", rows);
}

#[test]
fn stored_texts_have_the_layout_of_confluents_registry() {
    let avro = "{'fields':[{'default':25e6,'type':{'type':'float'},'name':'f'}], 'name':'a.R','type':'record'}";
    let stored = "{'type':'record','name':'R','namespace':'a','fields':[{'name':'f','type':'float','default':2.5E7}]}";
    assert_eq!(print(Avro, avro, Form::Canonical), stored);
    let json = "{ 'z': [2.50, 2e2, -0.00000012], 'a': '\\u001b' }";
    assert_eq!(print(Json, json, Form::Normalized), "{'a':'\\u001B','z':[2.50,2E+2,-1.2E-7]}");
    let protobuf =
        "syntax='proto3'; package p; message M { message N {} map<bool,N> b=2; /* a */ M a=1; }";
    let stored = "syntax = 'proto3';\npackage p;\n\nmessage M {\n  .p.M a = 1;\n  map<bool, .p.M.N> b = 2;\n\n  message N {}\n}\n";
    assert_eq!(print(Protobuf, protobuf, Form::Normalized), stored);
    assert_eq!(
        print(Protobuf, &print(Protobuf, protobuf, Form::Serialized), Form::Comparable),
        stored
    );
}

#[test]
fn a_ref_finds_a_reference_by_its_name_or_its_id() {
    let other = [(
        "lib/b.json",
        r#"{"$id":"https://schemas.invalid/v1/b","$defs":{"a/b":{"$anchor":"x"}}}"#,
    )];
    let resolves = |target: &str| {
        parse_with(
            Json,
            &json!({"$id": "https://schemas.invalid/v2/a", "$ref": target}).to_string(),
            &other,
        )
        .is_ok()
    };
    assert_eq!(
        ["lib/b.json", "./lib/b.json#x", "../v1/b#/$defs/a~1b", "/v1/b"].map(resolves),
        [true; 4]
    );
    assert_eq!(["b", "lib/b.json#y", "https://schemas.invalid/c", "#"].map(resolves), [false; 4]);
}

#[test]
fn excessive_schemas_are_rejected() {
    let long = "n".repeat(4000);
    let copies: Vec<_> = (0..5000).map(|at| format!("{{'name':'f{at}','type':'R'}}")).collect();
    for (format, text, message) in [
        (Avro, "[".repeat(100_000), "nests more"),
        (Json, "{'not':".repeat(100_000), "nests more"),
        (Protobuf, "message M {".repeat(100_000), "nests more"),
        (Protobuf, "option a = ".to_owned() + &"[".repeat(100_000), "nests more"),
        (Json, format!("{{'enum':[{}0]}}", "0,".repeat(300_000)), "memory"),
        (Avro, record(&format!("{long}.R"), &copies.join(",")), "memory"),
        (Avro, record("R", "{'name':'f','type':'R','default':{}}"), "cyclic"),
    ] {
        let error = parse(format, &text).err().unwrap().to_string();
        assert!(error.contains(message), "{text:.50}: {error}");
    }
}

#[test]
fn types_that_double_at_each_level_take_few_steps() {
    let avro = |default: &str| {
        (1..60).fold(record("T0", ""), |inner, at| {
            record(
                &format!("T{at}"),
                &format!(
                    "{{'name':'a','type':{inner}{default}}},{{'name':'b','type':'T{}'{default}}}",
                    at - 1
                ),
            )
        })
    };
    let levels = (0..60).map(|at| {
        format!("'{at}':{{'items':[@,@]}},").replace('@', &format!("{{'$ref':'#/{}'}}", at + 1))
    });
    let readings = Cell::new(0);
    let is_late = &|| readings.replace(readings.get() + 1) > 25_000;
    for (format, text) in [
        (Avro, avro("")),
        (Json, format!("{{{}'60':{{}},'$ref':'#/0'}}", levels.collect::<String>())),
    ] {
        let schema = parse(format, &text).unwrap();
        assert_eq!(schema.check_reads(&schema, Policy::Strict, is_late), Ok(None));
    }
    let sources = Sources {
        text: &avro(",'default':{}").replace('\'', "\""),
        references: &[],
        origin: Origin::New,
    };
    assert_eq!(Schema::parse(Avro, sources, is_late).err(), Some(Error::Late));
}

#[test]
fn mutated_schemas_print_stably_and_keep_their_verdicts() {
    let mut rng = Rng::new(59);
    for seed in samples::seeds() {
        assert!(samples::check(&seed));
        let words: Vec<_> = if seed[0] == 3 {
            seed[1..].chunks(1).collect()
        } else {
            seed[1..].split_inclusive(|byte| *byte == b' ').collect()
        };
        let is_valid = |_: &i32| {
            let mut mutated = words.clone();
            let at = rng.below(words.len() as u64 - 8) as usize;
            match rng.below(4) {
                0 => drop(mutated.drain(at..at + rng.between(1, 8) as usize)),
                _ => mutated[at] = rng.pick::<&[u8]>(&words),
            }
            samples::check(&[&seed[..1], &mutated.concat()].concat())
        };
        let valid = (0..1500).filter(is_valid).count();
        assert!((100..1400).contains(&valid), "format {}: {valid} valid schemas", seed[0]);
    }
}

/// Responds to every request with one schema.
#[derive(Clone)]
struct OneSchema(Format, String);

impl Source for OneSchema {
    fn get(&self, _: &str, _: IsLate<'_>) -> Result<Vec<u8>, LookupError> {
        Ok(json!({"id": 7, "schemaType": self.0.name(), "schema": self.1.replace('\'', "\"")})
            .to_string()
            .into())
    }
}

fn encoder(source: &OneSchema, message: Option<&str>) -> Encoder {
    SchemaVersion::fetch(source, "s", None, &|| false).unwrap().encoder(message).unwrap()
}

#[test]
fn encoders_accept_what_decoders_print_and_reject_other_values() {
    let decimal =
        "{'type':'fixed','name':'D','size':3,'logicalType':'decimal','precision':5,'scale':2}";
    for (format, schema, valid, invalid) in [
        (Avro, "['null','int']", "-7", "2147483648"),
        (Avro, "['null',{'type':'map','values':{'type':'map','values':'int'}}]", "{'map':{}}", "1"),
        (Json, r"{'pattern':'^[+--][.-\\w]$'}", "',a'", "',/'"),
        (
            Protobuf,
            "syntax='proto3'; message B { message C { optional int32 a=1; oneof _a { bool b=2; } } }",
            "{'a':0}",
            "1",
        ),
        (Avro, decimal, "'-1.50'", "1.505"),
        (
            Avro,
            "{'type':'long','logicalType':'timestamp-millis'}",
            "'1969-12-31T23:59:59.500Z'",
            "'today'",
        ),
        (
            Avro,
            "{'type':'map','values':{'type':'array','items':'bytes'}}",
            "{'a':['AAE='],'b':[]}",
            "{'a':[1]}",
        ),
        (Avro, &record("R", "{'name':'f','type':'float','default':0}"), "{'f':0.1}", "{'g':1}"),
        (Json, "{'properties':{'f':{'minimum':1}}}", "{'f':'text'}", "{'f':0}"),
        (Avro, &format!("[{},{}]", record("n.A", ""), record("n.B", "")), "{'n.B':{}}", "{}"),
        (Avro, "['string',{'type':'int','logicalType':'date'}]", "{'int':'1970-01-02'}", "null"),
        (Avro, &format!("['string',{decimal}]"), "{'D':'0.50'}", "null"),
        (Json, r"{'pattern':'^[^[\\]][\\w-.]\\<[^]\\0?$'}", "'a-<b'", "'[-<b'"),
        (
            Protobuf,
            "message B { message C { required google.protobuf.Duration f=1 [(unknown)=1]; } }",
            "{'f':'3s'}",
            "{}",
        ),
        (Json, "{'oneOf':[{'type':'integer'},{'type':'number'}]}", "1.5", "1"),
        (Json, "{'if':{'pattern':'^a'},'then':{'maxLength':2}}", "'bcd'", "'abc'"),
        (
            Protobuf,
            "syntax='proto3'; message A {} message B { map<bool,A> m=1; message C { int32 f=1; } }",
            "{'f':3}",
            "{'m':{}}",
        ),
    ] {
        let (source, valid) = (OneSchema(format, schema.to_owned()), valid.replace('\'', "\""));
        let encoder = encoder(&source, (format == Protobuf).then_some("B.C"));
        assert!(encoder.encode(&invalid.replace('\'', "\""), &|| false).is_err(), "{schema}");
        let (data, registry) =
            (encoder.encode(&valid, &|| false).unwrap().bytes, Registry::new(Box::new(source)));
        assert_eq!(
            Reader::new(&registry, &|| Monotonic(0), false)
                .naming_branches()
                .describe(&data, None)
                .unwrap()
                .value
                .unwrap()
                .1,
            valid
        );
    }
}

#[test]
fn an_invalid_enum_value_gets_the_valid_ones() {
    let state = "{'type':'enum','name':'State','symbols':['NEW','PAID']}";
    for (format, schema, value) in [
        (Avro, state, r#""LOST""#),
        (Avro, &format!("['null',{state}]"), r#""LOST""#),
        (
            Protobuf,
            "syntax='proto3'; enum E { NEW=0; PAID=1; } message M { E e=1; }",
            r#"{"e":"LOST"}"#,
        ),
    ] {
        let encoder = encoder(&OneSchema(format, schema.to_owned()), None);
        let error = encoder.encode(value, &|| false).err().unwrap().to_string();
        assert!(error.contains("the enum has NEW, PAID"), "{error}");
    }
}

#[test]
fn a_subject_has_one_stored_spelling() {
    assert_eq!(["s", ":.c:s", ":.::.c:s"].map(|name| subject::qualify(".c", name)), [":.c:s"; 3]);
    assert_eq!(["s", ":.:s", ":.::.:s"].map(|name| subject::qualify(".", name)), ["s"; 3]);
}

#[test]
fn patterns_neither_recurse_nor_loop() {
    let check = |pattern: &str, name: &str| {
        let [reader, writer] =
            [json!({"patternProperties": {pattern: {}}}), json!({"properties": {name: {}}})]
                .map(|text| parse(Json, &text.to_string()).unwrap());
        reader.check_reads(&writer, Policy::Strict, &|| false).is_ok()
    };
    assert!(check(r"(a\g<1>?\g<1>?\g<1>?)", "a") && check("^(?!_).*$", "a"));
    assert!(check("^.{1,1024}$", "a") && check(r"^\p{L}{1,64}$", "a"));
    assert!(check("(?:(?:(?:(?=a)b?){9999}){9999}){9999}", "a") && !check(r"(a)\1", "a"));
    assert!(!check("(?P<a>a(?P>a)?)", "a") && !check("(?=a*b)c", &"a".repeat(900_000)));
}

#[test]
fn a_descriptor_equals_the_compilers() {
    use base64::Engine as _;
    use prost_reflect::{DescriptorPool, prost::Message as _};
    let common = "package p; option java_package = 'j'; option optimize_for = CODE_SIZE;
        enum E { option allow_alias = true; A = 0; B = 0; C = -1 [deprecated = true]; reserved 5 to max; reserved 'D'; }
        message M { message N {} optional E e = 1; map<int32, N> by_id = 2; repeated sint64 r = 3 [packed = false, json_name = 'R'];
            oneof o { N n = 4; } reserved 9, 20 to max; reserved 'old'; }
        service S { rpc Call(stream M) returns (stream M.N); }";
    let proto2 = "message X { required int32 i = 1 [default = 0x10]; optional bytes b = 2 [default = 'a\\377'];
        repeated group Part = 3 {} extensions 10 to 19; } extend X { optional M m = 10; }";
    for text in [format!("syntax = 'proto3'; {common}"), format!("{common} {proto2}")] {
        let mut compiled = protox::file::File::from_source("default", &text)
            .unwrap()
            .file_descriptor_proto()
            .clone();
        compiled.source_code_info = None;
        let own = base64::engine::general_purpose::STANDARD
            .decode(print(Protobuf, &text, Form::Serialized))
            .unwrap();
        let [own, compiled] = [own, compiled.encode_to_vec()].map(|bytes| {
            let mut pool = DescriptorPool::new();
            pool.decode_file_descriptor_proto(&*bytes).unwrap();
            pool.file_descriptor_protos().next().cloned()
        });
        assert_eq!(own, compiled);
    }
}

#[test]
fn public_imports_that_double_at_each_level_are_compiled() {
    let file = |at: usize| {
        (at.saturating_sub(2)..at)
            .map(|other| format!("import public '{other}';"))
            .collect::<String>()
    };
    let files: Vec<_> =
        (0..60).map(|at| (at.to_string(), format!("{} message M{at} {{}}", file(at)))).collect();
    let references: Vec<_> = files.iter().map(|(name, text)| (&**name, &**text)).collect();
    let sources = Sources {
        text: &(file(60) + "message R { M0 m = 1; }"),
        references: &references,
        origin: Origin::New,
    };
    let schema =
        crate::protobuf::Schema::parse(sources, &crate::budget::Budget::new(&|| false)).unwrap();
    let pool = crate::protobuf::pool::Pool::new(&schema, &crate::budget::Budget::new(&|| false));
    assert_eq!(pool.unwrap().descriptors.all_messages().len(), 61);
}

#[test]
fn a_number_takes_the_branch_that_does_not_round_it() {
    let encoder = encoder(&OneSchema(Avro, "['float','double','long']".to_owned()), None);
    let branches = [r#"{"float":1}"#, "0.1", "123456789012"]
        .map(|json| encoder.encode(json, &|| false).unwrap().bytes[5] / 2);
    assert_eq!(branches, [0, 1, 2]);
}
