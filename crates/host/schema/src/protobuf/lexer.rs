//! The tokens of a `.proto` file.

use crate::budget::{Budget, Result, reject};
use crate::json::{position, skip_comments};

const NAME_BYTES_MAX: usize = 1024;

pub(super) struct Lexer<'a> {
    text: &'a str,
    /// Begins at a token.
    rest: &'a str,
    budget: &'a Budget<'a>,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str, budget: &'a Budget<'a>) -> Self {
        Self { text, rest: skip_comments(text), budget }
    }

    /// The next word or punctuation mark; empty at the end. A word includes its dots.
    pub(super) fn peek(&self) -> &'a str {
        let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.');
        let length = self.rest.bytes().take_while(is_word).count();
        self.rest.split_at(self.rest.ceil_char_boundary(length.max(1))).0
    }

    fn advance(&mut self) -> &'a str {
        let (token, rest) = self.rest.split_at(self.peek().len());
        self.rest = skip_comments(rest);
        token
    }

    pub(super) fn take(&mut self, token: &str) -> bool {
        self.rest.starts_with(token) && self.peek() == token && self.advance() == token
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<()> {
        if self.take(token) { Ok(()) } else { self.expected(token) }
    }

    pub(super) fn expected<T>(&self, what: &str) -> Result<T> {
        reject!(
            "invalid Protobuf at {}: expected {what}, found \"{:.50}\"",
            position(self.text, self.rest),
            self.peek()
        )
    }

    pub(super) fn identifier(&mut self) -> Result<String> {
        if !is_identifier(self.peek()) {
            return self.expected("a name");
        }
        self.budget.allocate(256)?;
        Ok(self.advance().to_owned())
    }

    /// A name that may have dots. Formatters break long ones before or after a dot.
    pub(super) fn name(&mut self) -> Result<String> {
        let start = self.rest;
        let mut name = self.advance().to_owned();
        while !self.rest.is_empty() && (name.ends_with('.') || self.rest.starts_with('.')) {
            name.push_str(self.advance());
        }
        if !is_name(&name) {
            self.rest = start;
            return self.expected("a name");
        }
        self.budget.allocate(128)?;
        Ok(name)
    }

    /// A number or a constant, with its signs.
    pub(super) fn word(&mut self) -> Result<String> {
        let mut word = String::new();
        loop {
            if matches!(self.peek(), "-" | "+") {
                word.push_str(self.advance());
            }
            if !self.rest.starts_with(|c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'))
            {
                return self.expected("a value");
            }
            self.budget.allocate(128)?;
            word.push_str(self.advance());
            if !word.ends_with(['e', 'E']) || !matches!(self.peek(), "-" | "+") {
                return Ok(word);
            }
        }
    }

    pub(super) fn integer(&mut self) -> Result<i64> {
        let start = self.rest;
        let number = integer(&self.word()?).and_then(|number| i32::try_from(number).ok());
        number.map(|number| Ok(number.into())).unwrap_or_else(|| {
            self.rest = start;
            self.expected("a 32-bit integer")
        })
    }

    pub(super) fn is_at_string(&self) -> bool {
        self.rest.starts_with(['"', '\''])
    }

    /// Adjacent string literals.
    pub(super) fn bytes(&mut self) -> Result<Vec<u8>> {
        self.budget.allocate(128)?;
        let mut bytes = Vec::new();
        loop {
            let rest = self.is_at_string().then(|| unquote(self.rest, &mut bytes)).flatten();
            let Some(rest) = rest else { return self.expected("a valid string") };
            self.rest = skip_comments(rest);
            if !self.is_at_string() {
                return Ok(bytes);
            }
        }
    }

    pub(super) fn string(&mut self) -> Result<String> {
        String::from_utf8(self.bytes()?).or_else(|_| self.expected("a string in UTF-8 before this"))
    }
}

pub(super) fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.strip_prefix('.').unwrap_or(name).split('.').all(is_identifier)
}

fn is_identifier(word: &str) -> bool {
    word.len() <= NAME_BYTES_MAX
        && word.starts_with(|c: char| !c.is_ascii_digit())
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Parses a decimal, hexadecimal or octal integer.
pub(super) fn integer(word: &str) -> Option<i128> {
    let (sign, digits) = word.strip_prefix('-').map_or((1, word), |digits| (-1, digits));
    let (radix, digits) = match digits.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => (16, digits),
        _ => (if digits.starts_with('0') { 8 } else { 10 }, digits),
    };
    Some(sign * i128::from(u64::from_str_radix(digits, radix).ok()?))
}

/// Appends the value of the literal that `text` begins with, and returns the text after it.
pub(super) fn unquote<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    let mut rest = text.as_bytes();
    let quote = *rest.split_off_first()?;
    loop {
        match *rest.split_off_first()? {
            byte if byte == quote => return text.get(text.len() - rest.len()..),
            b'\\' if matches!(rest.first()?, b'0'..=b'7') => {
                bytes.push(digits(&mut rest, 8, 3)?.try_into().ok()?)
            }
            b'\\' => match *rest.split_off_first()? {
                b'x' | b'X' => bytes.push(digits(&mut rest, 16, 2)?.try_into().ok()?),
                letter @ (b'u' | b'U') => {
                    let code = digits(&mut rest, 16, if letter == b'u' { 4 } else { 8 })?;
                    bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes());
                }
                // The escapes from `\a` to `\r` have the consecutive codes 7 to 13.
                letter => bytes.push(
                    (7..)
                        .zip(b"abtnvfr")
                        .find(|(_, name)| **name == letter)
                        .map_or(letter, |(code, _)| code),
                ),
            },
            byte => bytes.push(byte),
        }
    }
}

fn digits(rest: &mut &[u8], radix: u32, count_max: usize) -> Option<u32> {
    let count =
        rest.iter().take(count_max).take_while(|byte| char::from(**byte).is_digit(radix)).count();
    u32::from_str_radix(str::from_utf8(rest.split_off(..count)?).ok()?, radix).ok()
}
