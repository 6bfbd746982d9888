//! Record filters, and the records that they read.

use ottla_client::filter::RecordFilter;
use ottla_protocol::records::RecordHeader;

/// `filter, newline, data`: the data is the record's key, its value and the value of its header `h`.
pub fn filter(input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let (text, data) = (String::from_utf8_lossy(parts.next().unwrap_or_default()), parts.next());
    let headers = [RecordHeader { key: b"h"[..].into(), value: data.map(Into::into) }];
    let matches =
        |text: &str| text.parse::<RecordFilter>().map(|it| it.matches([data; 2], &headers));
    // The doubled filter may exceed a limit.
    if let (Ok(once), Ok(twice)) = (matches(&text), matches(&format!("{text} and {text}"))) {
        assert_eq!(once, twice);
    }
    let [less, equal, at_most] =
        ["<", "=", "<="].map(|operator| matches(&format!("value.n {operator} 1.5")) == Ok(true));
    assert_eq!(u8::from(less) + u8::from(equal), u8::from(at_most));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let data = r#"{"n":15e-1,"a b":[null,{"s":"\u00fc\"}"}],"id":"-9007199254740993"}"#;
    let filters = [
        "value.n >= 1.50 and key.id < -1E+3",
        r#"value.'a b'[1]."s" ~ "ü\"" AND key."a b"[0] = null"#,
        "header.h !~ abc and headers.other == null and value != ''",
    ];
    filters.iter().map(|filter| format!("{filter}\n{data}").into_bytes()).collect()
}
