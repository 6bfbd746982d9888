//! Parses JAAS files and `sasl.jaas.config`, like Kafka's `JaasConfig` and `JaasContext`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::Chars;

use crate::sasl::Mechanism;

/// Looks up a Java system property.
pub type SystemProperties<'a> = &'a dyn Fn(&str) -> Option<String>;

/// One login module with its options.
#[derive(Clone, PartialEq, Eq)]
pub struct Module {
    /// The Java class name, which determines the SASL mechanism.
    pub class: String,
    options: BTreeMap<String, String>,
}

/// The login modules of a listener or a client. A section holds only modules that Ottla implements.
#[derive(Debug, Clone)]
pub struct Section(Vec<Module>);

/// An invalid JAAS configuration. Messages never quote option values, which may be passwords.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    /// A token is missing or unexpected.
    #[error("expected {expected} {place}")]
    Expected {
        /// The expected token.
        expected: &'static str,
        /// The location of the error, as a phrase of the message.
        place: String,
    },
    /// Exactly one login module was expected, but this many were found.
    #[error("expected one login module, got {0}")]
    Modules(usize),
}

impl Module {
    /// The value of an option, if it is set.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// The names and values of all options, sorted by name.
    pub fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        self.options.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Parses the value of `sasl.jaas.config`: `CLASS FLAG name=value ...;`.
    ///
    /// # Errors
    /// The syntax is invalid, or the value does not hold exactly one module.
    pub fn parse(text: &str) -> Result<Self, JaasError> {
        let mut tokens = Tokens::new(text);
        let mut modules = Vec::new();
        while let Some(token) = tokens.next() {
            modules.push(tokens.module(token)?);
        }
        match (modules.pop(), modules.len()) {
            (Some(module), 0) => Ok(module),
            (last, before) => Err(JaasError::Modules(before + usize::from(last.is_some()))),
        }
    }

    /// Whether this is Kafka's login module for a mechanism. The package may be omitted.
    fn serves(&self, mechanism: Mechanism) -> bool {
        let class = module_class(mechanism);
        self.class == class || class.rsplit('.').next() == Some(self.class.as_str())
    }
}

impl Section {
    /// Reads the value of a `sasl.jaas.config`.
    ///
    /// # Errors
    /// As for [`Module::parse`], or Ottla does not implement the module.
    pub fn parse(text: &str) -> Result<Self, JaasError> {
        Self::new(vec![Module::parse(text)?])
    }

    /// Parses a JAAS file and returns the first section in `names` that exists. As in Java,
    /// `${name}` in a value expands to a system property.
    ///
    /// # Errors
    /// The syntax is invalid, or the section has an undefined property or a module that Ottla does
    /// not implement.
    pub fn find_in_file(
        text: &str,
        names: &[&str],
        properties: SystemProperties<'_>,
    ) -> Result<Option<Self>, JaasError> {
        read_section(text, names, properties)?.map(Self::new).transpose()
    }

    fn new(modules: Vec<Module>) -> Result<Self, JaasError> {
        let is_known = |module: &Module| Mechanism::ALL.into_iter().any(|one| module.serves(one));
        match modules.iter().find(|module| !is_known(module)) {
            Some(Module { class, .. }) => Err(JaasError::Expected {
                expected: "PlainLoginModule, ScramLoginModule, OAuthBearerLoginModule or Krb5LoginModule",
                place: format!("instead of {class}: Java classes cannot be loaded"),
            }),
            None if modules.is_empty() => Err(JaasError::Modules(0)),
            None => Ok(Self(modules)),
        }
    }

    /// The modules for a mechanism, in the order of the file.
    pub fn modules(&self, mechanism: Mechanism) -> impl Iterator<Item = &Module> {
        self.0.iter().filter(move |module| module.serves(mechanism))
    }

    /// The module with a client's credentials. As in Kafka, PLAIN and SCRAM can use each other's user name.
    #[must_use]
    pub fn for_client(&self, mechanism: Mechanism) -> Option<&Module> {
        let own = || self.modules(mechanism).next();
        match mechanism {
            Mechanism::OauthBearer | Mechanism::Gssapi => own(),
            Mechanism::Plain | Mechanism::Scram(_) => {
                let mut all = self.modules(mechanism).chain(&self.0);
                all.find(|module| module.option("username").is_some()).or_else(own)
            }
        }
    }
}

const fn module_class(mechanism: Mechanism) -> &'static str {
    match mechanism {
        Mechanism::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
        Mechanism::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
        Mechanism::OauthBearer => {
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
        }
        Mechanism::Gssapi => "com.sun.security.auth.module.Krb5LoginModule",
    }
}

/// Checks that only the comments of a JAAS file contain the character that replaces invalid bytes.
///
/// # Errors
/// A name or a value contains it.
pub fn check_encoding(text: &str) -> Result<(), JaasError> {
    let mut tokens = Tokens::new(text);
    while let Some(token) = tokens.next() {
        let is_invalid = match token {
            Token::Text(text) => text.contains(char::REPLACEMENT_CHARACTER),
            Token::Symbol(symbol) => symbol == char::REPLACEMENT_CHARACTER,
        };
        if is_invalid {
            return tokens.expected("UTF-8");
        }
    }
    Ok(())
}

/// The modules of the first section in `names` that exists, with system properties expanded.
fn read_section(
    text: &str,
    names: &[&str],
    properties: SystemProperties<'_>,
) -> Result<Option<Vec<Module>>, JaasError> {
    let mut sections: BTreeMap<String, Vec<Module>> = BTreeMap::new();
    let mut tokens = Tokens::new(text);
    while let Some(token) = tokens.next() {
        let Token::Text(name) = token else { return tokens.expected("a section name") };
        if sections.contains_key(&name) {
            return tokens.expected("a unique section name");
        }
        tokens.symbol('{')?;
        let modules = sections.entry(name).or_default();
        loop {
            match tokens.next() {
                Some(Token::Symbol('}')) => break,
                Some(token) => modules.push(tokens.module(token)?),
                None => return tokens.expected("}"),
            }
        }
        tokens.symbol(';')?;
    }
    let mut found = names.iter().find_map(|name| sections.remove(*name));
    for (option, value) in found.iter_mut().flatten().flat_map(|module| &mut module.options) {
        *value = expand(option, value, properties)?;
    }
    Ok(found)
}

/// Replaces each `${name}` in the value of an option. Java rejects an undefined property and an empty result too.
fn expand(
    option: &str,
    value: &str,
    properties: SystemProperties<'_>,
) -> Result<String, JaasError> {
    let undefined = |name: &str| JaasError::Expected {
        expected: "a system property with a value",
        // Name the property only at the start of a value: elsewhere, it may be part of a password.
        place: if value.starts_with(&format!("${{{name}}}")) {
            format!("for ${{{name}}} in {option}: add -D{name}=VALUE to KAFKA_OPTS")
        } else {
            format!("for each ${{NAME}} in {option}: add -DNAME=VALUE to KAFKA_OPTS")
        },
    };
    let (mut expanded, mut rest) = (String::new(), value);
    while let Some((before, tail)) = rest.split_once("${")
        && let Some((name, after)) = tail.split_once('}')
    {
        let property = if name == "/" { Some("/".to_owned()) } else { properties(name) };
        expanded.push_str(before);
        expanded.push_str(&property.ok_or_else(|| undefined(name))?);
        if expanded.is_empty() && after.is_empty() {
            return Err(undefined(name));
        }
        rest = after;
    }
    Ok(expanded + rest)
}

/// Omits the options, which hold passwords.
impl fmt::Debug for Module {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Module").field("class", &self.class).finish_non_exhaustive()
    }
}

#[derive(Debug, PartialEq)]
enum Token {
    Text(String),
    Symbol(char),
}

struct Tokens<'a> {
    text: &'a str,
    chars: Chars<'a>,
    /// Where the last token starts, in bytes.
    start: usize,
}

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

impl<'a> Tokens<'a> {
    fn new(text: &'a str) -> Self {
        Self { text, chars: text.chars(), start: 0 }
    }

    /// Returns a syntax error with the position but not the token: after a stray quotation mark or
    /// space, any token may be part of a password.
    fn expected<T>(&self, expected: &'static str) -> Result<T, JaasError> {
        let before = self.text.get(..self.start).unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        Err(JaasError::Expected { expected, place: format!("at line {line}, column {column}") })
    }

    fn peek(&self) -> Option<char> {
        self.chars.clone().next()
    }

    fn symbol(&mut self, symbol: char) -> Result<(), JaasError> {
        if self.next() == Some(Token::Symbol(symbol)) {
            return Ok(());
        }
        self.expected(match symbol {
            '=' => "=",
            ';' => ";",
            _ => "{",
        })
    }

    /// Parses the rest of a login module, whose first token is `class`.
    fn module(&mut self, class: Token) -> Result<Module, JaasError> {
        let Token::Text(class) = class else { return self.expected("a login module") };
        match self.next() {
            Some(Token::Text(flag)) if FLAGS.iter().any(|one| one.eq_ignore_ascii_case(&flag)) => {}
            _ => return self.expected("required, requisite, sufficient or optional"),
        }
        let mut options = BTreeMap::new();
        loop {
            match self.next() {
                Some(Token::Symbol(';')) => return Ok(Module { class, options }),
                Some(Token::Text(name)) => {
                    self.symbol('=')?;
                    let Some(Token::Text(value)) = self.next() else {
                        return self.expected("a value (quoted if it contains special characters)");
                    };
                    options.insert(name, value);
                }
                _ => return self.expected(";"),
            }
        }
    }

    /// Skips whitespace and comments. An unterminated comment extends to the end of the text.
    fn skip_whitespace(&mut self) {
        loop {
            self.chars = self.chars.as_str().trim_start().chars();
            let after = match self.chars.as_str().split_at_checked(2) {
                Some(("//", comment)) => comment.split_once('\n'),
                Some(("/*", comment)) => comment.split_once("*/"),
                _ => return,
            };
            self.chars = after.map_or("", |(_, rest)| rest).chars();
        }
    }

    /// Reads a quoted string up to the closing quotation mark, and resolves Java's escapes.
    fn quoted(&mut self, mark: char) -> String {
        let mut text = String::new();
        while let Some(c) = self.chars.next().filter(|c| *c != mark) {
            let escaped = if c == '\\' { self.chars.next() } else { None };
            text.push(match escaped {
                None => c,
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some('a') => '\x07',
                Some('b') => '\x08',
                Some('v') => '\x0b',
                Some('f') => '\x0c',
                Some(first @ '0'..='7') => self.octal(first),
                Some(other) => other,
            });
        }
        text
    }

    /// The rest of an octal escape: up to three digits, and at most `\377`.
    fn octal(&mut self, first: char) -> char {
        let mut code = first as u8 - b'0';
        for _ in 0..if first <= '3' { 2 } else { 1 } {
            let Some(digit @ '0'..='7') = self.peek() else { break };
            self.chars.next();
            code = code * 8 + (digit as u8 - b'0');
        }
        code.into()
    }

    fn is_at_comment(&self) -> bool {
        ["//", "/*"].iter().any(|start| self.chars.as_str().starts_with(start))
    }
}

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        self.skip_whitespace();
        self.start = self.text.len() - self.chars.as_str().len();
        let first = self.chars.next()?;
        if matches!(first, '=' | ';' | '{' | '}') {
            return Some(Token::Symbol(first));
        }
        if matches!(first, '"' | '\'') {
            return Some(Token::Text(self.quoted(first)));
        }
        let mut text = String::from(first);
        let ends = |c: &char| c.is_whitespace() || matches!(c, '=' | ';' | '{' | '}' | '"' | '\'');
        while let Some(c) = self.peek().filter(|c| !ends(c) && !self.is_at_comment()) {
            self.chars.next();
            text.push(c);
        }
        Some(Token::Text(text))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::sasl::Hash;

    #[test]
    fn comments_escapes_and_repeated_sections_are_read_as_in_java() {
        let text = "M required debug=true// user_old=x\n user_a=\"p\\101\\477\\f\"/* user_b=x */;";
        let module = Module::parse(text).unwrap();
        assert_eq!(
            module.options().collect::<Vec<_>>(),
            [("debug", "true"), ("user_a", "pA'7\x0c")]
        );
        assert!(read_section("A { M required; }; A { M required; };", &["A"], &|_| None).is_err());
    }

    #[test]
    fn a_value_is_one_module_as_kafka_reads_it() {
        let text = "org.apache.kafka.common.security.plain.PlainLoginModule REQUIRED /* two\n users */\n \
                    username=admin password='it''s' user_a=\"x;y=\\\"z\\\\\" // end\n user_b-c=1.5;";
        // Two adjacent quoted strings are not a valid value.
        assert!(Module::parse(text).is_err());
        let module = Module::parse(&text.replace("''", "\\'")).unwrap();
        assert_eq!(module.class, "org.apache.kafka.common.security.plain.PlainLoginModule");
        for (name, value) in [
            ("username", "admin"),
            ("password", "it's"),
            ("user_a", "x;y=\"z\\"),
            ("user_b-c", "1.5"),
        ] {
            assert_eq!(module.option(name), Some(value));
        }
        assert_eq!(module.options().count(), 4);
    }

    #[test]
    fn syntax_errors_do_not_reveal_values() {
        for text in [
            "",
            "A",
            "A required",
            "A needed;",
            "A required password=hidden",
            "A required password hidden;",
            "A required password=;",
            "A required; B required;",
            "A required password=\"hidden;",
            "A required password=\"a\"hidden\";",
            "A required password=a hidden;",
            "A required password=a;hidden;",
        ] {
            let error = Module::parse(text).unwrap_err().to_string();
            assert!(!error.contains("hidden"), "{text}: {error}");
        }
        assert!(!format!("{:?}", Module::parse("A required password=hidden;")).contains("hidden"));
    }

    #[test]
    fn a_file_has_sections() {
        let text = "Client { X required; };\n KafkaServer {\n  A required a=1;\n};\n \
                    external.KafkaServer { B required b=2; };";
        let find = |names: &[&str]| {
            let modules = read_section(text, names, &|_| None).unwrap();
            modules.map(|modules| modules[0].class.clone())
        };
        assert_eq!(find(&["external.KafkaServer", "KafkaServer"]).as_deref(), Some("B"));
        assert_eq!(find(&["internal.KafkaServer", "KafkaServer"]).as_deref(), Some("A"));
        assert_eq!(find(&["KafkaClient"]), None);
        assert!(Section::find_in_file("KafkaServer { A required;", &[], &|_| None).is_err());
    }

    fn section(modules: &str) -> Result<Section, JaasError> {
        let properties = |name: &str| match name {
            "a.b" => Some("x${y}".to_owned()),
            "empty" => Some(String::new()),
            _ => None,
        };
        let file = format!("Client {{ Digest required a=\"${{unused}}\"; }}; S {{ {modules} }};");
        Section::find_in_file(&file, &["S"], &properties).map(Option::unwrap)
    }

    #[test]
    fn a_file_expands_system_properties_and_rejects_undefined_ones() {
        for (value, want) in [
            ("${a.b}", Ok("x${y}")),
            ("1${/}${empty}${a.b}$2${", Ok("1/x${y}$2${")),
            ("", Ok("")),
            ("${other}", Err("-Dother=VALUE")),
            ("${empty}", Err("-Dempty=VALUE")),
            ("a${hidden}", Err("in user_a: add -DNAME=VALUE")),
        ] {
            let got = section(&format!("PlainLoginModule required user_a=\"{value}\";"));
            match want {
                Ok(want) => assert_eq!(got.unwrap().0[0].option("user_a"), Some(want)),
                Err(want) => assert!(got.unwrap_err().to_string().contains(want), "{value}"),
            }
        }
        assert!(Section::find_in_file("S { A required a=\"${b}\"; };", &["S"], &|_| None).is_err());
    }

    #[test]
    fn each_mechanism_takes_its_own_module_and_unknown_modules_are_rejected() {
        let both =
            section("ScramLoginModule required username=s; PlainLoginModule required username=p;");
        let (both, scram) = (both.unwrap(), Mechanism::Scram(Hash::Sha512));
        let user =
            |mechanism| both.for_client(mechanism).and_then(|module| module.option("username"));
        assert_eq!(
            [Mechanism::Plain, scram, Mechanism::Gssapi].map(user),
            [Some("p"), Some("s"), None]
        );
        let error = section("PlainLoginModule required; com.example.PlainLoginModule required;");
        assert!(error.unwrap_err().to_string().contains("com.example.PlainLoginModule"));
        assert!(Section::parse("com.example.Ldap required;").is_err() && section("").is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), ..ProptestConfig::default() })]

        #[test]
        fn no_error_repeats_a_part_of_a_password(password in r#"(hidden|[ "';={}/*\\\né]|\$\{){0,10}"#) {
            let module = format!("PlainLoginModule required user_a=\"x{password}\";");
            for error in [Section::parse(&module).err(), Section::find_in_file(&module, &[], &|_| None).err()] {
                prop_assert!(!error.is_some_and(|error| error.to_string().contains("hidden")));
            }
        }
    }
}
