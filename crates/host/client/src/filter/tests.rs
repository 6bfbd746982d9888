use ottla_testkit::Rng;
use serde_json::{Value, json};

use super::*;

const WORDS: [&str; 9] = ["a", "b", "", "a.b", "x and y", "\"}", "\\", "ü\n", "null"];

fn matches(filter: &str, value: &[u8]) -> bool {
    let header = |value: &'static [u8]| RecordHeader {
        key: b"trace.id"[..].into(),
        value: Some(value.into()),
    };
    let filter: RecordFilter = filter.parse().unwrap_or_else(|error| panic!("{filter}: {error}"));
    filter.matches([Some(&b"alice"[..]), Some(value)], &[header(b"\xffabc"), header(b"7")])
}

#[test]
fn conditions_compare_text_numbers_and_null() {
    let value = br#"{"id":9007199254740993,"sum":"10.50","zip":"007","at":"2026-02-01","tags":[{"a b":true}],"no":null}"#;
    for (filter, want) in [
        ("key=alice AND header.trace.id ~ bc", true),
        ("key = alice and key = Alice", false),
        ("header.trace.id = 7 and header.other = null", true),
        ("header.trace.id != 7", false),
        ("value.id > 9007199254740992", true),
        ("value.sum = 10.5 and value.sum > 9", true),
        ("value.sum = '10.5'", false),
        ("value.zip = 7", false),
        ("value.zip = 007 and value.at >= 2026-01-31", true),
        ("value.tags[0].'a b' = true and value.tags[1] = null", true),
        ("value.no = null and value.missing != 1 and value !~ bob", true),
        ("value.missing < 1", false),
        ("key > 1", false),
    ] {
        assert_eq!(matches(filter, value), want, "{filter}");
    }
}

#[test]
fn two_times_are_compared_as_times() {
    for (filter, want) in [
        ("value.at > 2026-01-02T10:00:00Z and value.at < 2026-01-02T10:00:01Z", true),
        ("value.at = '2026-01-02T12:00:00.5+02:00'", true),
        ("value.at >= 2026-01-02T09:30:00-01:00", false),
        ("value.at ~ 2026-01-02T10:00:00.5Z", false),
        ("value.day < 2026-01-02T10:00:00Z", true),
    ] {
        assert_eq!(
            matches(filter, br#"{"at":"2026-01-02T10:00:00.500Z","day":"2026-01-01"}"#),
            want,
            "{filter}"
        );
    }
}

#[test]
fn an_invalid_filter_is_rejected_with_its_position() {
    for (filter, want) in [
        ("amount > 1", "at `amount > 1`"),
        ("key = a or key = b", "`and` at `or"),
        ("key =~ a", "at `=~ a`"),
        ("key = a and", "at the end"),
        ("key = 'a", "closing quote"),
        ("value.a[*] = 1", "array index"),
        ("value < null", "at `null`"),
        (["key = a"; 17].join(" and ").as_str(), "more than 16"),
        ("k".repeat(5000).as_str(), "the limit is 4096"),
    ] {
        let error = filter.parse::<RecordFilter>().unwrap_err();
        assert!(error.contains(want), "{filter}: {error}");
    }
}

fn number(rng: &mut Rng) -> f64 {
    (rng.below(41) as f64 - 20.0) * *rng.pick(&[0.001, 0.25, 1.0, 1e20])
}

fn document(rng: &mut Rng, depth: u32) -> Value {
    match rng.below(if depth == 0 { 3 } else { 7 }) {
        0 => Value::Null,
        1 => json!(number(rng)),
        2 => json!(*rng.pick(&WORDS)),
        3 => (0..rng.below(4)).map(|_| document(rng, depth - 1)).collect(),
        _ => (0..rng.below(12)).map(|_| (*rng.pick(&WORDS), document(rng, depth - 1))).collect(),
    }
}

#[test]
fn a_filter_agrees_with_a_json_parser() {
    for seed in 0..3000 {
        let rng = &mut Rng::new(seed);
        let root = json!([document(rng, 3)]);
        let (mut path, mut field) = ("value[0]".to_owned(), &root[0]);
        while field.is_array() || field.is_object() || rng.chance(1, 10) {
            let (index, name) = (rng.below(3) as usize, *rng.pick(&WORDS));
            (path, field) = if field.is_array() {
                (format!("{path}[{index}]"), &field[index])
            } else {
                (format!("{path}.{}", json!(name)), &field[name])
            };
        }
        let text = if rng.chance(1, 2) {
            format!("{root:#}")
        } else {
            root.to_string().replace('ü', "\\u00fc")
        };
        let (bound, word) = (number(rng), *rng.pick(&WORDS));
        for (test, want) in [
            (format!("= {field}"), true),
            ("= null".to_owned(), field.is_null()),
            (format!("!= {}", json!(word)), field.as_str() != Some(word)),
            (format!("< {bound}"), field.as_f64().is_some_and(|own| own < bound)),
            (format!(">= {bound:e}"), field.as_f64().is_some_and(|own| own >= bound)),
            ("~ a".to_owned(), field.as_str().is_some_and(|own| own.contains('a'))),
        ] {
            let filter = format!("{path} {test}");
            assert_eq!(matches(&filter, text.as_bytes()), want, "seed {seed}: {filter} on {text}");
            // Truncated records and filters must not panic.
            matches(&filter, &text.as_bytes()[..rng.below(text.len() as u64) as usize]);
            let _ = filter
                .chars()
                .take(rng.below(40) as usize)
                .collect::<String>()
                .parse::<RecordFilter>();
        }
    }
}

#[test]
fn deep_nesting_and_a_huge_index_take_one_pass() {
    let deep = format!("[{}{},7]", "[".repeat(1 << 20), "]".repeat(1 << 20));
    assert!(matches("value[1] = 7 and value[9999999999999999] = null", deep.as_bytes()));
}

#[test]
fn springs_binary_headers_are_compared_as_numbers() {
    let header = |name: &'static str, value: &[u8]| RecordHeader {
        key: name.as_bytes().into(),
        value: Some(value.to_vec().into()),
    };
    let headers = [
        header("kafka_dlt-original-partition", &1_i32.to_be_bytes()),
        header("kafka_original-offset", &70_000_i64.to_be_bytes()),
        header("other", b"1234"),
    ];
    for (filter, want) in [
        ("header.kafka_dlt-original-partition = 1", true),
        ("header.kafka_dlt-original-partition != 1", false),
        ("header.kafka_original-offset > 69999 and header.other = 1234", true),
    ] {
        let parsed: RecordFilter = filter.parse().unwrap();
        assert_eq!(parsed.matches([None, None], &headers), want, "{filter}");
    }
}
