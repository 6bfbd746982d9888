//! Parses a record filter.

use std::cmp::Ordering::{Equal, Greater, Less};
use std::str::FromStr;

use super::{Condition, Number, Operand, Operator, Part, RecordFilter, Subject, parse_time};

const BYTES_MAX: usize = 4096;
const CONDITIONS_MAX: usize = 16;
/// How much of the remaining text an error message quotes.
const QUOTED_CHARS_MAX: usize = 30;
const QUOTES: [char; 2] = ['"', '\''];
const OPERATOR_CHARS: &str = "=!~<>";
const EQUALS: Operator = Operator::Compares(&[Equal]);

/// The text that is not parsed yet.
#[derive(Clone, Copy)]
struct Parser<'a>(&'a str);

impl FromStr for RecordFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("the filter has {} bytes; the limit is {BYTES_MAX}", text.len()));
        }
        let (mut parser, mut conditions) = (Parser(text), Vec::new());
        while conditions.len() < CONDITIONS_MAX {
            conditions.push(parser.condition()?);
            let start = parser.skip_spaces();
            if start.0.is_empty() {
                return Ok(Self(conditions));
            }
            let word = parser.take_while(|c| !c.is_whitespace());
            if word.eq_ignore_ascii_case("or") {
                return Err(start.expected("`and`")
                    + "; a filter has no `or`, so search once for each alternative");
            }
            if !word.eq_ignore_ascii_case("and") {
                return Err(start.expected("`and`") + "; quote text that contains spaces");
            }
        }
        Err(format!("the filter has more than {CONDITIONS_MAX} conditions"))
    }
}

impl<'a> Parser<'a> {
    fn condition(&mut self) -> Result<Condition, String> {
        let subject = self.subject()?;
        let start = self.skip_spaces();
        let symbol = self.take_while(|c| OPERATOR_CHARS.contains(c));
        let operator = match symbol {
            "=" | "==" | "!=" => EQUALS,
            "~" | "!~" => Operator::Contains,
            "<" => Operator::Compares(&[Less]),
            "<=" => Operator::Compares(&[Less, Equal]),
            ">" => Operator::Compares(&[Greater]),
            ">=" => Operator::Compares(&[Greater, Equal]),
            _ => return Err(start.expected("one of = != ~ !~ < <= > >=")),
        };
        Ok(Condition {
            subject,
            operator,
            is_negated: symbol.starts_with('!'),
            operand: self.operand(operator)?,
        })
    }

    fn subject(&mut self) -> Result<Subject, String> {
        let start = self.skip_spaces();
        match self.take_while(char::is_alphanumeric) {
            "key" => Ok(Subject::Data(Part::Key, self.path()?)),
            "value" => Ok(Subject::Data(Part::Value, self.path()?)),
            "header" | "headers" if self.take('.') => {
                self.text("a header name", |c| OPERATOR_CHARS.contains(c)).map(Subject::Header)
            }
            _ => Err(start.expected("key, value, key.FIELD, value.FIELD or header.NAME")),
        }
    }

    fn path(&mut self) -> Result<Vec<String>, String> {
        let mut path = Vec::new();
        loop {
            let start = *self;
            if self.take('.') {
                path.push(
                    self.text("a field name", |c| OPERATOR_CHARS.contains(c) || ".[*".contains(c))?,
                );
            } else if self.take('[') {
                let index = self.take_while(|c| c.is_ascii_digit());
                if index.is_empty() || !self.take(']') {
                    return Err(start.expected("an array index such as [0]"));
                }
                path.push(index.to_owned());
            } else {
                return Ok(path);
            }
        }
    }

    fn operand(&mut self, operator: Operator) -> Result<Operand, String> {
        let start = self.skip_spaces();
        let text = self.text("text or a number", |_| false)?;
        if operator != Operator::Contains
            && let Some(time) = parse_time(text.as_bytes())
        {
            return Ok(Operand::Time(time, text));
        }
        if start.0.starts_with(QUOTES) {
            return Ok(Operand::Text(text));
        }
        // As text, `key=a&&value=b` would silently match nothing.
        if text.contains("&&") || text.contains("||") {
            return Err(start.expected("quoted text") + "; only `and` joins conditions");
        }
        if operator == Operator::Contains {
            return Ok(Operand::Text(text));
        }
        match text.as_str() {
            "null" if operator == EQUALS => Ok(Operand::Null),
            "null" => Err(start.expected("text or a number")),
            _ => Ok(Number::parse(text.as_bytes()).map_or(Operand::Text(text), Operand::Number)),
        }
    }

    /// Reads a JSON string, literal text in single quotes, or a word up to a space or a delimiter.
    fn text(&mut self, what: &str, is_delimiter: fn(char) -> bool) -> Result<String, String> {
        let start = *self;
        if self.0.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.0).into_iter::<String>();
            let text = strings.next().and_then(Result::ok);
            self.0 = self.0.get(strings.byte_offset()..).unwrap_or_default();
            return text.ok_or_else(|| start.expected("a complete JSON string"));
        }
        if self.take('\'') {
            let text = self.take_while(|c| c != '\'').to_owned();
            return self.take('\'').then_some(text).ok_or_else(|| self.expected("a closing quote"));
        }
        match self.take_while(|c| !c.is_whitespace() && !is_delimiter(c)) {
            "" => Err(start.expected(what)),
            word => Ok(word.to_owned()),
        }
    }

    /// Returns the position after the spaces.
    fn skip_spaces(&mut self) -> Self {
        self.0 = self.0.trim_start();
        *self
    }

    fn take(&mut self, letter: char) -> bool {
        let Some(rest) = self.0.strip_prefix(letter) else { return false };
        self.0 = rest;
        true
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.0.split_at(self.0.find(|c| !belongs(c)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }

    fn expected(self, what: &str) -> String {
        match self.0.chars().take(QUOTED_CHARS_MAX).collect::<String>().as_str() {
            "" => format!("expected {what} at the end of the filter"),
            rest => format!("expected {what} at `{rest}` in the filter"),
        }
    }
}
