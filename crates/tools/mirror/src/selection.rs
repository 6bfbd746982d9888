//! The topics or groups that a command works on.

use std::collections::BTreeSet;

use ottla_client::failure::Outcome;
use ottla_client::pattern::Pattern;
use ottla_client::text::shell_word;

/// A set of names.
#[derive(Debug)]
pub enum Selection {
    /// Exactly these names.
    Named(BTreeSet<String>),
    /// The names that match any of the patterns.
    Matching(Vec<Pattern>),
    /// Every name.
    All,
}

/// The topics of a command.
#[derive(Debug)]
pub struct TopicSelection {
    /// The topics that the user has named.
    pub names: BTreeSet<String>,
    /// Further topics. On the source, this skips those that [need their name](Self::needs_name).
    pub others: Selection,
    /// The topics that are left out, even if they are named.
    pub excluded: Selection,
}

impl Selection {
    /// No name.
    pub const NONE: Self = Self::Named(BTreeSet::new());

    pub(crate) fn contains(&self, name: &str) -> Outcome<bool> {
        match self {
            Self::Named(names) => Ok(names.contains(name)),
            Self::Matching(patterns) => {
                patterns.iter().try_fold(false, |is_found, it| Ok(is_found || it.is_match(name)?))
            }
            Self::All => Ok(true),
        }
    }

    pub(crate) fn patterns(&self) -> &[Pattern] {
        match self {
            Self::Matching(patterns) => patterns,
            Self::Named(_) | Self::All => &[],
        }
    }

    /// Returns a warning for each alternative in the values of `option` that matches none of the topics.
    pub(crate) fn describe_unmatched<'a>(
        &self,
        option: &str,
        topics: impl Iterator<Item = &'a String>,
    ) -> Outcome<Vec<String>> {
        let describe = |pattern| {
            format!("{option} {pattern} matches no selected topic; it must match a whole name")
        };
        Ok(self.unmatched(topics)?.into_iter().map(describe).collect())
    }

    /// Returns the alternatives that match none of the topics, quoted for a shell.
    pub(crate) fn unmatched<'a>(
        &self,
        topics: impl Iterator<Item = &'a String>,
    ) -> Outcome<Vec<String>> {
        let topics = Vec::from_iter(topics);
        let mut unmatched = Vec::new();
        for list in self.patterns().iter().map(Pattern::to_string) {
            for pattern in alternatives(&list)? {
                if !topics.iter().any(|topic| pattern.is_match(topic).unwrap_or(true)) {
                    unmatched.push(shell_word(&pattern.to_string()).into_owned());
                }
            }
        }
        Ok(unmatched)
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Named(names) if names.is_empty())
    }
}

impl TopicSelection {
    pub(crate) const fn named(names: BTreeSet<String>) -> Self {
        Self { names, others: Selection::NONE, excluded: Selection::NONE }
    }

    /// Whether only its name selects a topic of the source. Brokers and their plug-ins use such names for state that
    /// belongs to one cluster.
    #[must_use]
    pub fn needs_name(topic: &str) -> bool {
        topic.starts_with("__")
    }

    /// Whether the names or the pattern cover a topic, even if it is excluded or needs its name.
    pub(crate) fn covers(&self, topic: &str) -> Outcome<bool> {
        Ok(self.names.contains(topic) || self.others.contains(topic)?)
    }

    /// Whether a topic is selected, provided that it is already mirrored.
    pub(crate) fn admits(&self, topic: &str) -> Outcome<bool> {
        Ok(self.covers(topic)? && !self.excluded.contains(topic)?)
    }

    /// Whether a topic of the source is selected.
    pub(crate) fn contains(&self, topic: &str) -> Outcome<bool> {
        Ok(self.admits(topic)? && (self.names.contains(topic) || !Self::needs_name(topic)))
    }

    /// The named topics that are not excluded.
    pub(crate) fn required(&self) -> Outcome<BTreeSet<String>> {
        let mut required = BTreeSet::new();
        for name in &self.names {
            if self.admits(name)? {
                required.insert(name.clone());
            }
        }
        Ok(required)
    }
}

/// Splits a list of patterns at its commas, unless one of them may be inside a group or a repetition.
fn alternatives(list: &str) -> Outcome<Vec<Pattern>> {
    if !list.contains(['(', '{'])
        && let Ok(parts) = list.split(',').map(Pattern::topics).collect()
    {
        return Ok(parts);
    }
    Ok(vec![Pattern::topics(list)?])
}

/// The value of `--exclude` or `--skip-gaps` that matches exactly these topics, quoted for a shell.
pub(crate) fn pattern_of<'a>(topics: impl IntoIterator<Item = &'a str>) -> String {
    let list = Vec::from_iter(topics).join(",").replace('.', "[.]");
    let list = list.strip_prefix('-').map_or_else(|| list.clone(), |rest| format!("[-]{rest}"));
    shell_word(&list).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exclusion_overrides_a_name_and_two_underscores_need_one() {
        let selection = TopicSelection {
            names: ["__named", "__bad"].map(str::to_owned).into(),
            others: Selection::All,
            excluded: Selection::Matching(vec![Pattern::topics("__bad,tmp-.*").unwrap()]),
        };
        for (topic, admits, contains) in [
            ("orders", true, true),
            ("__named", true, true),
            ("__other", true, false),
            ("__bad", false, false),
            ("tmp-1", false, false),
        ] {
            let found = (selection.admits(topic).unwrap(), selection.contains(topic).unwrap());
            assert_eq!(found, (admits, contains), "{topic}");
        }
        assert_eq!(selection.required().unwrap(), ["__named".to_owned()].into());
    }

    #[test]
    fn each_alternative_that_matches_nothing_is_named() {
        let lists = ["tmp1,tpm2", "tmp[0-9]{1,2}", "[a,t]mp2", "log"];
        let selection = Selection::Matching(lists.map(|it| Pattern::topics(it).unwrap()).into());
        let topics = ["tmp1", "tmp2", "logins"].map(str::to_owned);
        assert_eq!(selection.unmatched(topics.iter()).unwrap(), ["tpm2", "log"]);
    }

    #[test]
    fn a_printed_pattern_matches_only_its_topics() {
        let printed = pattern_of(["-a.b", "c"]);
        assert_eq!(printed, "'[-]a[.]b,c'");
        let pattern = Pattern::topics(&printed).unwrap();
        let matches = ["-a.b", "c", "-a_b", "cc"].map(|topic| pattern.is_match(topic).unwrap());
        assert_eq!(matches, [true, true, false, false]);
    }
}
