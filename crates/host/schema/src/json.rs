//! A JSON tree that keeps the order of members and the digits of numbers, and prints as Jackson does.
//!
//! A schema's GUID is a hash of its printed text. `serde_json` keeps digits only with a feature that would change
//! every crate of the workspace, and rejects the comments that Avro allows.

use std::fmt::{self, Write};

use indexmap::IndexMap;

use crate::budget::{Budget, Result, exceed, reject};

const NESTING_MAX: usize = 256;
const NUMBER_BYTES_MAX: usize = 1000;

pub(crate) type Members = IndexMap<String, Json>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    Number(String),
    String(String),
    Array(Vec<Json>),
    Object(Box<Members>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Allows comments, and rounds fractions to doubles.
    Avro,
    Exact,
    /// Exact, and keeps the sign of -0.0.
    Record,
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    dialect: Dialect,
    budget: &'a Budget<'a>,
}

impl Json {
    pub(crate) fn parse(text: &str, dialect: Dialect, budget: &Budget<'_>) -> Result<Self> {
        budget.allocate(text.len())?;
        let mut parser = Parser { text, rest: text, dialect, budget };
        let value = parser.value(0)?;
        parser.skip_space();
        if parser.rest.is_empty() { Ok(value) } else { parser.expected("the end of the text") }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.members()?.get(key)
    }

    pub(crate) fn members(&self) -> Option<&Members> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    pub(crate) fn items(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn number<T: std::str::FromStr>(&self) -> Option<T> {
        if let Self::Number(digits) = self { digits.parse().ok() } else { None }
    }

    pub(crate) fn boolean(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    /// The items of an array of strings.
    pub(crate) fn texts(&self) -> Option<Vec<String>> {
        self.items()?.iter().map(|item| item.text().map(str::to_owned)).collect()
    }

    /// Sorts the members of all objects.
    pub(crate) fn sort(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort),
            Self::Object(members) => {
                members.sort_unstable_keys();
                members.values_mut().for_each(Self::sort);
            }
            _ => {}
        }
    }

    /// A double in the notation of Java's `Double.toString`.
    pub(crate) fn double(value: f64) -> Self {
        if !value.is_finite() {
            return Self::String(value.to_string().replace("inf", "Infinity"));
        }
        if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
            return Self::Number(format!("{value:?}"));
        }
        let text = format!("{value:E}");
        Self::Number(if text.contains('.') { text } else { text.replace('E', ".0E") })
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(digits) => f.write_str(digits),
            Self::String(text) => quote(text, f),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(index))?;
                }
                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (index, (key, value)) in members.iter().enumerate() {
                    f.write_str(comma(index))?;
                    quote(key, f)?;
                    write!(f, ":{value}")?;
                }
                f.write_char('}')
            }
        }
    }
}

impl Parser<'_> {
    fn value(&mut self, depth: usize) -> Result<Json> {
        if depth > NESTING_MAX {
            exceed!("the JSON text nests more than {NESTING_MAX} levels");
        }
        self.budget.allocate(128)?;
        if self.take("[") {
            let mut items = Vec::new();
            while self.has_next("]", items.is_empty())? {
                items.push(self.value(depth + 1)?);
            }
            return Ok(Json::Array(items));
        }
        if self.take("{") {
            let mut members = Members::new();
            while self.has_next("}", members.is_empty())? {
                let key = self.string()?;
                if !self.take(":") {
                    return self.expected("a colon");
                }
                members.insert(key, self.value(depth + 1)?);
            }
            members.shrink_to_fit();
            return Ok(Json::Object(members.into()));
        }
        match () {
            () if self.rest.starts_with('"') => self.string().map(Json::String),
            () if self.take("null") => Ok(Json::Null),
            () if self.take("true") => Ok(Json::Bool(true)),
            () if self.take("false") => Ok(Json::Bool(false)),
            () => self.number().map_or_else(|| self.expected("a value"), Ok),
        }
    }

    fn has_next(&mut self, end: &str, is_first: bool) -> Result<bool> {
        if self.take(end) {
            return Ok(false);
        }
        if is_first || self.take(",") {
            Ok(true)
        } else {
            self.expected(&format!("a comma or {end}"))
        }
    }

    fn string(&mut self) -> Result<String> {
        self.skip_space();
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let Some(Ok(text)) = strings.next() else { return self.expected("a valid string") };
        self.rest = self.rest.get(strings.byte_offset()..).unwrap_or_default();
        Ok(text)
    }

    fn number(&mut self) -> Option<Json> {
        let rest =
            self.rest.trim_start_matches(|c| matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
        let digits = self
            .rest
            .get(..self.rest.len() - rest.len())
            .filter(|it| it.len() <= NUMBER_BYTES_MAX)?;
        serde_json::from_str::<serde::de::IgnoredAny>(digits).ok()?;
        let number = match self.dialect {
            Dialect::Avro if digits.contains(['.', 'e', 'E']) => Json::double(digits.parse().ok()?),
            Dialect::Record if digits.trim_end_matches('0') == "-0." => {
                Json::Number(digits.to_owned())
            }
            _ => Json::Number(decimal(digits)?),
        };
        self.rest = rest;
        Some(number)
    }

    fn take(&mut self, token: &str) -> bool {
        self.skip_space();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn skip_space(&mut self) {
        self.rest = match self.dialect {
            Dialect::Avro => skip_comments(self.rest),
            Dialect::Exact | Dialect::Record => self.rest.trim_ascii_start(),
        };
    }

    fn expected<T>(&self, what: &str) -> Result<T> {
        reject!("invalid JSON at {}: expected {what}", position(self.text, self.rest))
    }
}

/// Skips white space and comments in the style of C++.
pub(crate) fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_ascii_start();
        text = match text.split_at_checked(2) {
            Some(("//", rest)) => rest.split_once(['\n', '\r']).map_or("", |(_, rest)| rest),
            Some(("/*", rest)) => {
                let Some((_, rest)) = rest.split_once("*/") else { return text };
                rest
            }
            _ => return text,
        };
    }
}

/// The line and column at which the suffix `rest` of a text begins.
pub(crate) fn position(text: &str, rest: &str) -> String {
    let before = text.strip_suffix(rest).unwrap_or_default();
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    format!("line {}, column {column}", before.split('\n').count())
}

/// A JSON number in the notation of Java's `BigDecimal.toString`.
fn decimal(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let fraction = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let scale = fraction as i64 - i64::from(exponent.parse::<i32>().ok()?);
    let digits = mantissa.replace('.', "");
    let (sign, digits) = match digits.trim_start_matches(['-', '0']) {
        "" => ("", "0"),
        digits => (if text.starts_with('-') { "-" } else { "" }, digits),
    };
    let magnitude = digits.len() as i64 - 1 - scale;
    let with_point = |(whole, fraction): (&str, &str)| {
        format!("{sign}{whole}{}{fraction}", if fraction.is_empty() { "" } else { "." })
    };
    Some(match usize::try_from(scale) {
        Ok(scale) if magnitude >= -6 => {
            let padded = format!("{digits:0>width$}", width = scale + 1);
            with_point(padded.split_at(padded.len() - scale))
        }
        _ => format!("{}E{magnitude:+}", with_point(digits.split_at(1))),
    })
}

fn quote(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_char('"')?;
    for c in text.chars() {
        match c {
            '"' | '\\' => write!(f, "\\{c}"),
            '\n' | '\r' | '\t' => write!(f, "{}", c.escape_default()),
            '\x08' => f.write_str("\\b"),
            '\x0c' => f.write_str("\\f"),
            ..' ' => write!(f, "\\u{:04X}", u32::from(c)),
            _ => f.write_char(c),
        }?;
    }
    f.write_char('"')
}
