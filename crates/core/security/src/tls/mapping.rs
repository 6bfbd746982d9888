//! Maps a certificate's subject to a user name by `ssl.principal.mapping.rules` (KIP-371), like
//! Kafka's `SslPrincipalMapper`.

use fancy_regex::Regex;

use crate::replace::{Case, Replacement};

/// The ordered mapping rules. The first rule that matches the entire subject applies.
#[derive(Debug, Clone)]
pub struct MappingRules(Vec<Rule>);

/// A mapping rule has invalid syntax.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid rule {rule:?}: expected DEFAULT or RULE:EXPRESSION/REPLACEMENT/, optionally followed \
     by L for lowercase or U for uppercase{}{}", if reason.is_empty() { "" } else { ": " }, reason
)]
pub struct RuleError {
    rule: String,
    reason: String,
}

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Map(Box<Map>),
}

#[derive(Debug, Clone)]
struct Map {
    /// The rule's expression, anchored so that it must match the entire subject.
    whole: Regex,
    /// The replacement that turns a matching subject into the user name.
    replacement: Replacement,
    case: Case,
}

impl MappingRules {
    /// Parses the rules. An empty string yields no rules, so no subject maps to a user.
    ///
    /// # Errors
    /// A rule is neither `DEFAULT` nor `RULE:EXPRESSION/REPLACEMENT/[L|U]`.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        let mut rules = Vec::new();
        // As in Kafka, empty rules between commas are ignored.
        let is_separator = |c: char| c == ',' || c.is_whitespace();
        let mut rest = text.trim_matches(is_separator);
        while !rest.is_empty() {
            let (rule, after) = next(rest)?;
            rules.push(rule);
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(after) => after.trim_start_matches(is_separator),
                None if after.is_empty() => after,
                None => return Err(invalid_rule(rest, "a comma is missing after the rule")),
            };
        }
        Ok(Self(rules))
    }

    /// Maps a certificate's subject to a user name; `None` if no rule matches.
    #[must_use]
    pub fn user(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| rule.apply(subject))
    }
}

impl Default for MappingRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl Rule {
    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Map(map) = self else { return Some(subject.to_owned()) };
        // An expression that exceeds the backtracking limit counts as not matching.
        if !map.whole.is_match(subject).unwrap_or(false) {
            return None;
        }
        map.replacement.all(subject).map(|user| map.case.of(user))
    }
}

fn invalid_rule(rule: &str, reason: impl ToString) -> RuleError {
    RuleError { rule: rule.to_owned(), reason: reason.to_string() }
}

/// Parses the first rule of `text`, and returns it with the remaining text.
fn next(text: &str) -> Result<(Rule, &str), RuleError> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let rule = text.strip_prefix("RULE:").ok_or_else(|| invalid_rule(text, ""))?;
    let (expression, rest) =
        part(rule).ok_or_else(|| invalid_rule(text, "the expression has no closing /"))?;
    let (replacement, rest) =
        part(rest).ok_or_else(|| invalid_rule(text, "the replacement has no closing /"))?;
    let (case, rest) = match rest.chars().next() {
        Some('L') => (Case::Lower, rest.get(1..)),
        Some('U') => (Case::Upper, rest.get(1..)),
        _ => (Case::Kept, Some(rest)),
    };
    let compile = |text: &str| Regex::new(text).map_err(|error| invalid_rule(expression, error));
    let whole = compile(&format!("^(?:{expression})$"))?;
    let replacement = Replacement::new(compile(expression)?, replacement);
    let rule = Rule::Map(Box::new(Map { whole, replacement, case }));
    Ok((rule, rest.unwrap_or_default()))
}

/// Splits `text` at the first unescaped `/`.
fn part(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (index, c) in text.char_indices() {
        if is_escaped {
            is_escaped = false;
        } else if c == '\\' {
            is_escaped = true;
        } else if c == '/' {
            return Some((text.get(..index)?, text.get(index + 1..)?));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_name_counts() {
        let alice = "CN=Alice,OU=unit,O=Exam Ltd,C=DE";
        for (rules, want) in [
            ("DEFAULT", Some(alice)),
            ("", None),
            (",RULE:x/y/, ,,DEFAULT,", Some(alice)),
            ("RULE:^CN=(?<user>.*?),OU=(?<unit>.*?),.*$/${user}@${unit}1/", Some("Alice@unit1")),
            ("RULE:^CN=(?<user>.*?),.*$/${other}/", None),
            ("RULE:.*/all/", Some("allall")),
            ("RULE:CN=(.*?)/$1/", Some("Alice,OU=unit,O=Exam Ltd,C=DE")),
            ("RULE:^CN=(.*?),.*$/$1/", Some("Alice")),
            ("RULE:^CN=(.*?),OU=(.*?),.*$/$1@$2/L", Some("alice@unit")),
            ("RULE:^CN=(.*?),.*$/$1/U", Some("ALICE")),
            ("RULE:CN=Alice/x/, DEFAULT", Some(alice)),
            ("RULE:CN=(\\w+),OU=x.*/$1/", None),
            ("RULE:CN=Bob.*/b/,RULE:CN=(.).*/$1\\/\\$1$2/", Some("A/$1$2")),
        ] {
            let parsed = MappingRules::parse(rules).unwrap();
            assert_eq!(parsed.user(alice).as_deref(), want, "{rules}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for rules in
            ["default", "RULE:x", "RULE:x/y", "RULE:(/y/", "DEFAULT RULE:x/y/", "RULE:x/y/X"]
        {
            assert!(MappingRules::parse(rules).is_err(), "{rules}");
        }
    }
}
