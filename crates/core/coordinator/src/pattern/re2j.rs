//! Translates RE2/J's syntax, which Kafka uses, to that of the `regex` crate.
//!
//! The two differ in many details: RE2/J has ASCII `\w`, `\d`, `\s` and `\b`, quoting, octal
//! escapes and literal braces, but no nested classes or set operations. So every token is parsed
//! and written in an unambiguous form. The result matches the same whole names; captures and
//! greediness are dropped.

use std::collections::BTreeSet;

use super::Alphabet;

/// The largest count that a regex repetition such as `{n,m}` may have.
const REPEAT_MAX: u32 = 1_000;
const CODE_POINTS: u32 = 0x11_0000;
/// The maximum total number of code points in a pattern's case-insensitive character classes. The
/// `regex` crate case-folds each code point separately, and its own size limit does not bound the
/// time that this takes.
const FOLDED_MAX: u32 = 16 * CODE_POINTS;
const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];
/// A character class that matches nothing. A surrogate code point in a pattern is translated to
/// this class, because a UTF-8 string cannot contain a surrogate.
const NOTHING: &str = r"\P{Any}";

/// Translates an RE2/J pattern to the syntax of the `regex` crate. Returns `None` if the pattern is
/// malformed, or needs case folding of more than [`FOLDED_MAX`] code points. Unknown Unicode
/// classes are passed on, and the `regex` crate rejects them.
pub(super) fn translate(pattern: &str, alphabet: Alphabet) -> Option<String> {
    let mut parser = Parser {
        rest: pattern,
        alphabet,
        output: String::new(),
        flags: Flags::default(),
        outer_flags: Vec::new(),
        group_names: BTreeSet::new(),
        has_operand: false,
        follows_repeat: false,
        folded: 0,
        posix_tail: pattern.rsplit(":]").next().map_or(0, str::len),
    };
    while !parser.rest.is_empty() {
        parser.token()?;
    }
    (parser.outer_flags.is_empty() && parser.folded <= FOLDED_MAX).then_some(parser.output)
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    dot_matches_newline: bool,
}

struct Parser<'a> {
    rest: &'a str,
    alphabet: Alphabet,
    output: String,
    flags: Flags,
    /// For each open parenthesis, the regex flags to restore when that parenthesis closes.
    outer_flags: Vec<Flags>,
    group_names: BTreeSet<&'a str>,
    /// Whether the pattern translated so far ends with an expression that an operator such as `*`
    /// can repeat.
    has_operand: bool,
    follows_repeat: bool,
    /// The estimated number of code points that the `regex` crate must case-fold for this pattern.
    folded: u32,
    /// The number of bytes in the regex after its last `:]`. A POSIX class such as `[:alpha:]`
    /// cannot start in those bytes, because nothing would close it.
    posix_tail: usize,
}

impl<'a> Parser<'a> {
    fn pop(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let first = chars.next();
        self.rest = chars.as_str();
        first
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self, length: usize) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    /// Consumes the pattern up to and including the delimiter `end`. Returns the text before `end`.
    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }

    fn token(&mut self) -> Option<()> {
        let first = self.pop()?;
        match first {
            '(' => self.group()?,
            ')' => {
                self.flags = self.outer_flags.pop()?;
                self.write_operand(")");
            }
            '|' => {
                self.output.push('|');
                self.has_operand = false;
            }
            '^' => self.write_operand(if self.flags.is_multiline { "(?m:^)" } else { "^" }),
            '$' => self.write_operand(if self.flags.is_multiline { "(?m:$)" } else { "$" }),
            '.' => self.write_class(
                if self.flags.dot_matches_newline { r"\p{Any}" } else { r"[^\n]" },
                false,
            ),
            '[' => self.class()?,
            '*' => self.repeat(0, None)?,
            '+' => self.repeat(1, None)?,
            '?' => self.repeat(0, Some(1))?,
            '{' => self.brace()?,
            '\\' => self.escape()?,
            _ => self.write_literal(first.into()),
        }
        // RE2/J rejects a repetition operator that directly follows another one. It applies that
        // rule even after a literal `{`.
        self.follows_repeat = matches!(first, '*' | '+' | '?' | '{');
        Some(())
    }

    fn group(&mut self) -> Option<()> {
        let outer = self.flags;
        if self.eat("?P<") || self.eat("?<") {
            let name = self.take_until(">").filter(|name| is_word(name))?;
            self.group_names.insert(name).then_some(())?;
        } else if self.eat("?") {
            let letters = self.take(self.rest.find([':', ')'])?)?;
            let (set, cleared) = letters
                .split_once('-')
                .filter(|(_, cleared)| !cleared.is_empty())
                .unwrap_or((letters, ""));
            for (letter, value) in
                set.chars().map(|c| (c, true)).chain(cleared.chars().map(|c| (c, false)))
            {
                match letter {
                    'i' => self.flags.ignores_case = value,
                    'm' => self.flags.is_multiline = value,
                    's' => self.flags.dot_matches_newline = value,
                    'U' => {}
                    _ => return None,
                }
            }
            if self.pop()? == ')' {
                return Some(());
            }
        }
        self.outer_flags.push(outer);
        self.output.push_str("(?:");
        self.has_operand = false;
        Some(())
    }

    /// Parses the text after a `{`. The brace is a literal character unless it starts one of the
    /// repetitions `{n}`, `{n,}` or `{n,m}`.
    fn brace(&mut self) -> Option<()> {
        let start = self.rest;
        if let Some(min) = self.count() {
            let max = if self.eat(",") { self.count() } else { Some(min) };
            if self.eat("}") {
                return self.repeat(min, max);
            }
        }
        self.rest = start;
        self.write_literal('{'.into());
        Some(())
    }

    /// Consumes a decimal number without leading zeros.
    fn count(&mut self) -> Option<u32> {
        if self.eat("0") {
            return Some(0);
        }
        let digits = self.take(self.rest.bytes().take_while(u8::is_ascii_digit).count())?;
        (!digits.is_empty()).then(|| digits.parse().unwrap_or(u32::MAX))
    }

    fn repeat(&mut self, min: u32, max: Option<u32>) -> Option<()> {
        if !self.has_operand
            || self.follows_repeat
            || !(min..=REPEAT_MAX).contains(&max.unwrap_or(min))
        {
            return None;
        }
        self.eat("?");
        let max = max.map(|max| max.to_string()).unwrap_or_default();
        self.output.push_str(&format!("{{{min},{max}}}"));
        Some(())
    }

    /// Parses an escape sequence outside a character class. The backslash is already consumed.
    fn escape(&mut self) -> Option<()> {
        if self.eat("Q") {
            let quoted = self.take_until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            quoted.chars().for_each(|c| self.write_literal(c.into()));
        } else if self.rest.starts_with(['A', 'z', 'b', 'B']) {
            let assertion = format!(r"(?-u:\{})", self.pop()?);
            self.write_operand(&assertion);
        } else if self.rest.starts_with(is_class_letter) {
            let class = self.escaped_class()?;
            self.write_class(&class, self.flags.ignores_case);
        } else {
            let code = self.escaped_char()?;
            self.write_literal(code);
        }
        Some(())
    }

    fn escaped_char(&mut self) -> Option<u32> {
        let octal = self.rest.bytes().take(3).take_while(|b| matches!(b, b'0'..=b'7')).count();
        // An octal escape starts with 0 or has several digits; `\1` alone would be a
        // back-reference.
        if octal > 1 || self.rest.starts_with('0') {
            return u32::from_str_radix(self.take(octal)?, 8).ok();
        }
        match self.pop()? {
            'x' => {
                let digits = if self.eat("{") { self.take_until("}") } else { self.take(2) };
                let code = u32::from_str_radix(digits.filter(|digits| is_word(digits))?, 16);
                code.ok().filter(|code| *code <= u32::from(char::MAX))
            }
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
        }
    }

    fn escaped_class(&mut self) -> Option<String> {
        let letter = self.pop()?;
        let mut is_negated = letter.is_ascii_uppercase();
        let items = match letter.to_ascii_lowercase() {
            'd' => "0-9".to_owned(),
            's' => r"\t\n\f\r ".to_owned(),
            'w' => "0-9A-Za-z_".to_owned(),
            _ => {
                let has_braces = self.eat("{");
                if has_braces {
                    is_negated ^= self.eat("^");
                    unicode_class(self.take_until("}")?)?
                } else {
                    unicode_class(self.take(1)?)?
                }
            }
        };
        if letter.eq_ignore_ascii_case(&'p') {
            self.count_folded(if items == r"\p{Any}" { CODE_POINTS } else { CODE_POINTS / 16 });
        }
        Some(format!("[{}{items}]", if is_negated { "^" } else { "" }))
    }

    fn class(&mut self) -> Option<()> {
        let negation = if self.eat("^") { "^" } else { "" };
        // Parse the first item before looking for the closing bracket, because a `]` at the start
        // of a character class is a literal.
        let mut items = self.class_item()?;
        while !self.eat("]") {
            items.push_str(&self.class_item()?);
        }
        self.write_class(&format!("[{negation}{items}]"), self.flags.ignores_case);
        Some(())
    }

    fn class_item(&mut self) -> Option<String> {
        if self.rest.len() > self.posix_tail && self.eat("[:") {
            let name = self.take_until(":]")?;
            let is_known = POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name));
            self.count_folded(if name.starts_with('^') { CODE_POINTS } else { 0 });
            return is_known.then(|| format!("[:{name}:]"));
        }
        if let Some(rest) = self.rest.strip_prefix('\\')
            && rest.starts_with(is_class_letter)
        {
            self.rest = rest;
            let class = self.escaped_class()?;
            self.count_folded(if class.starts_with("[^") { CODE_POINTS } else { 0 });
            return Some(class);
        }
        let low = self.class_char()?;
        let is_range = !self.rest.starts_with("-]") && self.eat("-");
        let high = if is_range { self.class_char().filter(|high| low <= *high)? } else { low };
        self.count_folded(high - low);
        // Surrogates are not valid `char`s, so narrow the range to exclude them.
        let low = u32::from(char::from_u32(low).unwrap_or('\u{e000}'));
        let high = u32::from(char::from_u32(high).unwrap_or('\u{d7ff}'));
        Some(if low <= high {
            format!(r"\x{{{low:x}}}-\x{{{high:x}}}")
        } else {
            NOTHING.to_owned()
        })
    }

    fn count_folded(&mut self, code_points: u32) {
        if self.flags.ignores_case {
            self.folded = self.folded.saturating_add(code_points);
        }
    }

    fn class_char(&mut self) -> Option<u32> {
        if self.eat("\\") { self.escaped_char() } else { self.pop().map(u32::from) }
    }

    fn write_literal(&mut self, code: u32) {
        match char::from_u32(code) {
            None => self.write_operand(NOTHING),
            Some(_) if self.flags.ignores_case => {
                self.write_class(&format!(r"\x{{{code:x}}}"), true)
            }
            Some(_) => self.write_operand(&format!(r"\x{{{code:x}}}")),
        }
    }

    fn write_class(&mut self, class: &str, ignores_case: bool) {
        let flag = if ignores_case { "i" } else { "" };
        let limit = if self.alphabet == Alphabet::Ascii { "&&[:ascii:]" } else { "" };
        self.write_operand(&format!("(?{flag}:[{class}{limit}])"));
    }

    fn write_operand(&mut self, text: &str) {
        self.output.push_str(text);
        self.has_operand = true;
    }
}

fn is_class_letter(letter: char) -> bool {
    matches!(letter.to_ascii_lowercase(), 'd' | 's' | 'w' | 'p')
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Translates a Unicode class name. RE2/J accepts scripts, and the short names of general
/// categories.
fn unicode_class(name: &str) -> Option<String> {
    if !is_word(name) || !name.starts_with(char::is_uppercase) {
        return None;
    }
    let property = if name.len() <= 2 { "gc" } else { "sc" };
    match name {
        "Cs" => Some(NOTHING.to_owned()),
        "Any" | "Yi" => Some(format!(r"\p{{{name}}}")),
        _ => Some(format!(r"\p{{{property}={name}}}")),
    }
}
