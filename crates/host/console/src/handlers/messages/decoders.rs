//! Decodes a key or value for display and search.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_schema::records::{Clock, Described, Permissions, Reader, Registry, SchemaId, uuid};
use serde::de::IgnoredAny;

use crate::api::Payload;

/// The format in which a user wants keys or values read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Decoder {
    /// A schema if the data names one, else text, else bytes.
    #[default]
    Auto,
    String,
    Json,
    Hex,
    Base64,
    Short,
    Int,
    Long,
    Float,
    Double,
    Uuid,
    Registry,
}

/// Decodes either the keys or the values of one request.
pub(super) struct FieldDecoder<'a> {
    decoder: Decoder,
    schemas: Option<Reader<'a>>,
}

/// A decoded key or value.
pub(super) struct Decoded<'a> {
    pub(super) data: &'a [u8],
    pub(super) shown: Shown<'a>,
    schema: Option<SchemaId>,
    /// Why the data is shown as bytes instead of in the selected format.
    pub(super) error: Option<String>,
}

pub(super) enum Shown<'a> {
    /// The name of the encoding, and the text.
    Text(&'static str, Cow<'a, str>),
    Hex,
    Base64,
    /// Bytes in an unknown format. The page shows them in hexadecimal, next to their printable characters.
    Binary,
}

impl Decoder {
    pub(super) const NAMES: [(&'static str, Self); 12] = [
        ("auto", Self::Auto),
        ("string", Self::String),
        ("json", Self::Json),
        ("hex", Self::Hex),
        ("base64", Self::Base64),
        ("short", Self::Short),
        ("int", Self::Int),
        ("long", Self::Long),
        ("float", Self::Float),
        ("double", Self::Double),
        ("uuid", Self::Uuid),
        ("registry", Self::Registry),
    ];

    /// Decodes data that names no schema.
    fn decode(self, data: &[u8]) -> Result<Shown<'_>, String> {
        let utf8 = || std::str::from_utf8(data).map_err(|error| format!("not UTF-8: {error}"));
        let text = |encoding, text: String| Shown::Text(encoding, text.into());
        let float = |debug: String| debug.replace("inf", "Infinity");
        Ok(match self {
            Self::Auto => return Ok(Decoded::guess(data).shown),
            Self::String => Shown::Text("string", utf8()?.into()),
            Self::Json => {
                serde_json::from_str::<IgnoredAny>(utf8()?)
                    .map_err(|error| format!("not JSON: {error}"))?;
                Shown::Text("json", utf8()?.into())
            }
            Self::Hex => Shown::Hex,
            Self::Base64 => Shown::Base64,
            Self::Short => text("short", i16::from_be_bytes(sized("a short", data)?).to_string()),
            Self::Int => text("int", i32::from_be_bytes(sized("an int", data)?).to_string()),
            Self::Long => text("long", i64::from_be_bytes(sized("a long", data)?).to_string()),
            Self::Float => {
                text("float", float(format!("{:?}", f32::from_be_bytes(sized("a float", data)?))))
            }
            Self::Double => {
                text("double", float(format!("{:?}", f64::from_be_bytes(sized("a double", data)?))))
            }
            // Kafka's UUIDSerializer writes the text form; other serializers write 16 bytes.
            Self::Uuid if is_uuid_text(data) => Shown::Text("uuid", utf8()?.into()),
            Self::Uuid => text("uuid", uuid(&sized::<16>("a binary UUID", data)?)),
            Self::Registry => {
                return Err("no schema id precedes the data, and no header has one".to_owned());
            }
        })
    }
}

impl<'a> FieldDecoder<'a> {
    pub(super) fn new(decoder: Decoder, registry: Option<&'a Registry>, clock: Clock<'a>) -> Self {
        let uses_registry = matches!(decoder, Decoder::Auto | Decoder::Registry);
        let registry = if uses_registry { registry } else { None };
        let reader = |registry| Reader::new(registry, clock, decoder == Decoder::Auto);
        Self { decoder, schemas: registry.map(reader) }
    }

    pub(super) fn set_topic(&mut self, topic: &str, part: &str, permissions: Permissions<'a>) {
        if let Some(reader) = &mut self.schemas {
            reader.set_topic(topic, part);
            reader.set_permissions(permissions);
        }
    }

    /// `header` is the value of the record header that may name the data's schema.
    pub(super) fn decode<'d>(&mut self, data: &'d [u8], header: Option<&[u8]>) -> Decoded<'d> {
        let described = self.schemas.as_mut().and_then(|reader| reader.describe(data, header));
        let (schema, shown) = match described {
            Some(Described { schema, value }) => {
                (schema, value.map(|(encoding, text)| Shown::Text(encoding, text.into())))
            }
            None if self.decoder == Decoder::Registry && self.schemas.is_none() => {
                (None, Err(crate::handlers::schemas::NO_REGISTRY.to_owned()))
            }
            None => (None, self.decoder.decode(data)),
        };
        match shown {
            Ok(shown) => Decoded { data, shown, schema, error: None },
            Err(error) => Decoded { data, shown: Shown::Binary, schema, error: Some(error) },
        }
    }
}

impl<'a> Decoded<'a> {
    /// Text if the data is UTF-8 without a zero byte. Small integers are valid UTF-8, but have zero bytes.
    pub(super) fn guess(data: &'a [u8]) -> Self {
        let text = std::str::from_utf8(data).ok().filter(|text| !text.contains('\0'));
        let shown = text.map_or(Shown::Binary, |text| Shown::Text("string", text.into()));
        Self { data, shown, schema: None, error: None }
    }

    pub(super) fn encoding(&self) -> &'static str {
        match self.shown {
            Shown::Text(encoding, _) => encoding,
            Shown::Hex => "hex",
            Shown::Base64 => "base64",
            Shown::Binary => "binary",
        }
    }

    /// The whole data as text; in hexadecimal if it is binary.
    pub(super) fn text(&self) -> Cow<'_, str> {
        match &self.shown {
            Shown::Text(_, text) => Cow::Borrowed(text),
            Shown::Hex | Shown::Binary => hex(self.data).into(),
            Shown::Base64 => STANDARD.encode(self.data).into(),
        }
    }

    /// The API's form, with the data and the decoded text each truncated to `bytes_max`.
    pub(super) fn payload(&self, bytes_max: usize) -> Payload {
        let prefix = self.data.get(..bytes_max).unwrap_or(self.data);
        let mut is_truncated = prefix.len() < self.data.len();
        let text = match &self.shown {
            Shown::Text(_, text) => {
                is_truncated = text.len() > bytes_max;
                text.get(..text.floor_char_boundary(bytes_max)).map(str::to_owned)
            }
            Shown::Hex => Some(hex(prefix)),
            Shown::Base64 => Some(STANDARD.encode(prefix)),
            Shown::Binary if self.error.is_some() => None,
            Shown::Binary => utf8_prefix(prefix, is_truncated).map(str::to_owned),
        };
        let is_verbatim = matches!(self.shown, Shown::Text(_, Cow::Borrowed(_)));
        Payload {
            text,
            base64: (!is_verbatim).then(|| STANDARD.encode(prefix)),
            size: self.data.len(),
            encoding: self.encoding(),
            is_truncated,
            schema: self
                .schema
                .and_then(|id| if let SchemaId::Id(id) = id { Some(id) } else { None }),
            schema_guid: self
                .schema
                .filter(|id| matches!(id, SchemaId::Guid(_)))
                .map(|id| id.to_string()),
            decode_error: self.error.clone(),
        }
    }
}

fn sized<const N: usize>(what: &str, data: &[u8]) -> Result<[u8; N], String> {
    data.try_into().map_err(|_| format!("{what} has {N} bytes, not {}", data.len()))
}

fn is_uuid_text(data: &[u8]) -> bool {
    let groups = || data.split(|byte| *byte == b'-');
    groups().map(<[u8]>::len).eq([8, 4, 4, 4, 12]) && groups().flatten().all(u8::is_ascii_hexdigit)
}

fn hex(data: &[u8]) -> String {
    let digits = data.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// The bytes as UTF-8, without a last character that truncation has split.
fn utf8_prefix(bytes: &[u8], is_truncated: bool) -> Option<&str> {
    match std::str::from_utf8(bytes) {
        Err(error) if is_truncated && error.error_len().is_none() => {
            std::str::from_utf8(bytes.get(..error.valid_up_to())?).ok()
        }
        result => result.ok(),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Monotonic;
    use ottla_testkit::Rng;
    use serde_json::json;

    use super::*;

    fn decode(decoder: Decoder, data: &[u8]) -> Decoded<'_> {
        FieldDecoder::new(decoder, None, &|| Monotonic::NEVER).decode(data, None)
    }

    #[test]
    fn each_decoder_reads_its_format() {
        let uuid = "01010101-0101-0101-0101-010101010101";
        for (decoder, data, encoding, text) in [
            (Decoder::Auto, &b"a\x07"[..], "string", "a\x07"),
            (Decoder::Auto, &7_i64.to_be_bytes(), "binary", "0000000000000007"),
            (Decoder::String, b"\0", "string", "\0"),
            (Decoder::Json, b"[1.10, 9007199254740993]", "json", "[1.10, 9007199254740993]"),
            (Decoder::Hex, b"a\xff", "hex", "61ff"),
            (Decoder::Base64, b"a", "base64", "YQ=="),
            (Decoder::Short, &[0xff, 0xfe], "short", "-2"),
            (Decoder::Int, &[0, 0, 1, 0], "int", "256"),
            (Decoder::Long, &i64::MIN.to_be_bytes(), "long", "-9223372036854775808"),
            (Decoder::Float, &0.1_f32.to_be_bytes(), "float", "0.1"),
            (Decoder::Double, &1e300_f64.to_be_bytes(), "double", "1e300"),
            (Decoder::Double, &f64::NEG_INFINITY.to_be_bytes(), "double", "-Infinity"),
            (Decoder::Uuid, &[1; 16], "uuid", uuid),
            (Decoder::Uuid, uuid.as_bytes(), "uuid", uuid),
        ] {
            let decoded = decode(decoder, data);
            assert_eq!(
                (decoded.encoding(), &*decoded.text(), None),
                (encoding, text, decoded.error.as_ref())
            );
        }
    }

    #[test]
    fn data_that_does_not_fit_is_shown_as_bytes_with_the_reason() {
        for (decoder, data, reason) in [
            (Decoder::Long, &b"abc"[..], "a long has 8 bytes, not 3"),
            (Decoder::String, b"\xff", "not UTF-8"),
            (Decoder::Json, b"{", "not JSON"),
            (Decoder::Uuid, &[b'-'; 36], "has 16 bytes, not 36"),
            (Decoder::Registry, b"\0\0\0\0\x01", "ottla.schema.registry.url"),
        ] {
            let payload = decode(decoder, data).payload(99);
            assert_eq!((payload.text, payload.base64), (None, Some(STANDARD.encode(data))));
            assert!(payload.decode_error.unwrap().contains(reason), "{decoder:?}");
        }
    }

    #[test]
    fn utf8_is_in_the_text_field_and_other_bytes_in_base64() {
        let part = |data: &[u8], bytes| json!(Decoded::guess(data).payload(bytes));
        assert_eq!(part(b"ab", 9), json!({"text": "ab", "size": 2, "encoding": "string"}));
        assert_eq!(
            part("aä".as_bytes(), 2),
            json!({"text": "a", "size": 3, "encoding": "string", "truncated": true})
        );
        assert_eq!(part(b"\xff", 9), json!({"base64": "/w==", "size": 1, "encoding": "binary"}));
        assert_eq!(part(b"\0", 9)["text"], "\0");
    }

    #[test]
    fn any_bytes_decode_or_have_a_reason() {
        let mut rng = Rng::new(37);
        for _ in 0..3000 {
            let len = *rng.pick(&[0, 1, 2, 4, 5, 8, 16, 17, 36]);
            let mask = *rng.pick(&[0xff, 0x7f, 0xc3, 1]);
            let data: Vec<_> = rng.bytes(len).iter().map(|byte| byte & mask).collect();
            for (name, decoder) in Decoder::NAMES {
                let payload = decode(decoder, &data).payload(rng.below(40) as usize);
                let is_decoded = decoder == Decoder::Auto || payload.encoding == name;
                assert_eq!(is_decoded, payload.decode_error.is_none(), "{name} {data:?}");
                assert!(payload.text.is_some() || payload.base64.is_some(), "{name} {data:?}");
            }
        }
    }
}
