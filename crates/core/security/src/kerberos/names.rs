//! Kerberos principals and their mapping to user names by `sasl.kerberos.principal.to.local.rules`.
//! Kafka's counterparts are `KerberosName` and `KerberosShortNamer`.

use std::fmt;

use fancy_regex::Regex;

use crate::replace::{Case, Replacement};

/// A Kerberos principal, such as `alice@REALM` or `kafka/host@REALM`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Principal {
    /// The slash-separated components before the `@`.
    pub parts: Vec<String>,
    /// The realm, which follows the `@`.
    pub realm: String,
}

impl Principal {
    /// Parses a principal. `realm` is the default if the text names none.
    #[must_use]
    pub fn parse(text: &str, realm: &str) -> Self {
        let mut parts = vec![String::new()];
        let mut chars = text.chars();
        let mut own_realm = None;
        while let Some(c) = chars.next() {
            match c {
                '@' => {
                    own_realm = Some(chars.as_str().to_owned());
                    break;
                }
                '/' => parts.push(String::new()),
                _ => {
                    let c = if c == '\\' { chars.next().unwrap_or(c) } else { c };
                    parts.last_mut().into_iter().for_each(|part| part.push(c));
                }
            }
        }
        Self { parts, realm: own_realm.unwrap_or_else(|| realm.to_owned()) }
    }

    /// The principal `service/host@realm`, with the host in lower case.
    #[must_use]
    pub fn service(service: &str, host: &str, realm: &str) -> Self {
        Self { parts: vec![service.to_owned(), host.to_lowercase()], realm: realm.to_owned() }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.parts.join("/"), self.realm)
    }
}

/// The rules that map principals to user names. The first matching rule applies.
#[derive(Debug, Clone)]
pub struct LocalNames(Vec<Rule>);

/// A mapping rule has invalid syntax.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid rule {0:?}: expected DEFAULT or \
     RULE:[PARTS:TEXT](EXPRESSION)s/EXPRESSION/REPLACEMENT/g, optionally followed by L or U"
)]
pub struct RuleError(String);

#[derive(Debug, Clone)]
enum Rule {
    /// Maps a principal of the default realm to its first component.
    Default,
    Map(Box<Map>),
}

#[derive(Debug, Clone)]
struct Map {
    /// The rule applies only to principals with this number of components.
    parts: usize,
    /// The template of the name: `$0` is the realm, `$1` the first component, and so on.
    format: String,
    /// The rule applies only if this expression matches the entire expanded template.
    whole: Option<Regex>,
    replacement: Option<(Replacement, ReplaceMode)>,
    case: Case,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum ReplaceMode {
    First,
    All,
}

impl LocalNames {
    /// Parses a comma-separated list of rules.
    ///
    /// # Errors
    /// A rule is neither `DEFAULT` nor a valid `RULE`.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        let rules = text.split(',').map(str::trim).filter(|rule| !rule.is_empty());
        let rules = rules.map(|rule| Rule::parse(rule).ok_or_else(|| RuleError(rule.to_owned())));
        rules.collect::<Result<_, _>>().map(Self)
    }

    /// Maps a principal to a user name; `None` if no rule matches.
    #[must_use]
    pub fn user(&self, principal: &Principal, default_realm: &str) -> Option<String> {
        let user = self.0.iter().find_map(|rule| rule.apply(principal, default_realm))?;
        // Reject a name that still contains `/` or `@`: it could pass for a principal of another
        // realm.
        (!user.is_empty() && !user.contains(['/', '@'])).then_some(user)
    }
}

impl Rule {
    fn parse(text: &str) -> Option<Self> {
        if text == "DEFAULT" {
            return Some(Self::Default);
        }
        let (parts, rest) = text.strip_prefix("RULE:[")?.split_once(':')?;
        let (format, mut rest) = rest.split_once(']')?;
        let mut whole = None;
        if let Some(after) = rest.strip_prefix('(') {
            let (expression, after) = after.split_once(')')?;
            whole = Some(Regex::new(&format!("^(?:{expression})$")).ok()?);
            rest = after;
        }
        let mut replacement = None;
        if let Some(after) = rest.strip_prefix("s/") {
            let (from, after) = after.split_once('/')?;
            let (to, after) = after.split_once('/')?;
            let after_all = after.strip_prefix('g');
            let mode = if after_all.is_some() { ReplaceMode::All } else { ReplaceMode::First };
            replacement = Some((Replacement::new(Regex::new(from).ok()?, to), mode));
            rest = after_all.unwrap_or(after);
        }
        let case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => Case::Kept,
            "L" => Case::Lower,
            "U" => Case::Upper,
            _ => return None,
        };
        let (parts, format) = (parts.parse().ok()?, format.to_owned());
        Some(Self::Map(Box::new(Map { parts, format, whole, replacement, case })))
    }

    fn apply(&self, principal: &Principal, default_realm: &str) -> Option<String> {
        let Self::Map(map) = self else {
            if principal.realm != default_realm {
                return None;
            }
            return principal.parts.first().cloned();
        };
        if map.parts != principal.parts.len() {
            return None;
        }
        let text = map.text(principal)?;
        // An expression that exceeds the backtracking limit counts as not matching.
        if map.whole.as_ref().is_some_and(|whole| !whole.is_match(&text).unwrap_or(false)) {
            return None;
        }
        let user = match &map.replacement {
            None => text,
            Some((replacement, ReplaceMode::First)) => replacement.first(&text)?,
            Some((replacement, ReplaceMode::All)) => replacement.all(&text)?,
        };
        Some(map.case.of(user))
    }
}

impl Map {
    fn text(&self, principal: &Principal) -> Option<String> {
        let mut pieces = self.format.split('$');
        let mut text = pieces.next()?.to_owned();
        for piece in pieces {
            let digits = piece.bytes().take_while(u8::is_ascii_digit).count();
            let (number, after) = piece.split_at_checked(digits)?;
            text.push_str(match number.parse::<usize>().ok()? {
                0 => &principal.realm,
                number => principal.parts.get(number - 1)?,
            });
            text.push_str(after);
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_is_parts_and_a_realm() {
        for (text, parts, realm) in [
            ("alice", &["alice"][..], "HERE"),
            ("kafka/host.exam@EXAM", &["kafka", "host.exam"], "EXAM"),
            ("a\\/b\\@c@R", &["a/b@c"], "R"),
        ] {
            let found = Principal::parse(text, "HERE");
            assert_eq!(
                (&found.parts[..], found.realm.as_str()),
                (&parts.iter().map(|part| (*part).to_owned()).collect::<Vec<_>>()[..], realm)
            );
        }
        assert_eq!(Principal::service("kafka", "Host.Exam", "R").to_string(), "kafka/host.exam@R");
    }

    #[test]
    fn the_first_matching_rule_maps_the_principal() {
        for (rules, principal, want) in [
            ("DEFAULT", "alice@EXAM", Some("alice")),
            ("DEFAULT", "kafka/host@EXAM", Some("kafka")),
            ("DEFAULT", "alice@OTHER", None),
            ("", "alice@EXAM", None),
            ("RULE:[1:$1@$0](.*@OTHER)s/@.*//,DEFAULT", "alice@OTHER", Some("alice")),
            ("RULE:[1:$1@$0](.*@OTHER)s/@.*//,DEFAULT", "bob@EXAM", Some("bob")),
            ("RULE:[2:$1.$2]", "kafka/host@EXAM", Some("kafka.host")),
            ("RULE:[2:$1]", "alice@EXAM", None),
            ("RULE:[1:$1]s/a/A/", "anna@X", Some("Anna")),
            ("RULE:[1:$1]s/a/A/g", "anna@X", Some("AnnA")),
            ("RULE:[1:$1](A.*)s/(.)nna/$1/L", "Anna@X", Some("a")),
            ("RULE:[1:$1]s/(?<user>.*)-dev/${user}/", "anna-dev@X", Some("anna")),
            ("RULE:[1:$1]/U", "anna@X", Some("ANNA")),
            // A mapped name must not contain `@`.
            ("RULE:[1:$1@$0]", "alice@EXAM", None),
        ] {
            let names = LocalNames::parse(rules).unwrap();
            let found = names.user(&Principal::parse(principal, "-"), "EXAM");
            assert_eq!(found.as_deref(), want, "{rules} {principal}");
        }
        for rule in
            ["default", "RULE:x", "RULE:[1:$1", "RULE:[x:$1]", "RULE:[1:$1]X", "RULE:[1:$1]((x)"]
        {
            assert!(LocalNames::parse(rule).is_err(), "{rule}");
        }
    }
}
