//! Which topics a mirror has selected, so that the other commands can tell a missing topic from an unwanted one.

use std::collections::BTreeSet;

use ottla_client::failure::Outcome;
use ottla_client::pattern::Pattern;
use ottla_protocol::records::crc32c;
use serde::{Deserialize, Serialize};

use crate::{Selection, TopicSelection};

/// Bounds the size of the stored record.
const NAMES_MAX: usize = 200;

/// The selection of a mirror and of its standby instances. Its JSON is a stored format: only add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Scope {
    /// Equal for all instances with the same source and selection.
    pub(crate) id: u32,
    /// The source's cluster id.
    pub(crate) source: String,
    pub(crate) written_ms: i64,
    /// For how long the mirror counts as running; 0 after a graceful shutdown.
    pub(crate) lease_ms: i64,
    /// Whether the mirror runs with `--all`.
    pub(crate) all: bool,
    /// The values of `--matching`.
    pub(crate) matching: Vec<String>,
    /// The values of `--exclude`.
    pub(crate) excluded: Vec<String>,
    /// The first named topics, beginning with those that the source did not have yet.
    pub(crate) names: BTreeSet<String>,
    /// The first selected topics of the source that the mirror fails to copy.
    pub(crate) rejected: BTreeSet<String>,
    /// Warnings that the source's ACLs may hide topics or groups from the mirror.
    pub(crate) warnings: Vec<String>,
}

impl Scope {
    pub(crate) fn new(source: &str, selection: &TopicSelection) -> Self {
        let mut scope = Self {
            source: source.to_owned(),
            all: matches!(selection.others, Selection::All),
            matching: selection.others.patterns().iter().map(Pattern::to_string).collect(),
            excluded: selection.excluded.patterns().iter().map(Pattern::to_string).collect(),
            ..Self::default()
        };
        scope.id = crc32c(serde_json::json!([scope, selection.names]).to_string().as_bytes());
        scope
    }

    /// Whether this mirror has stopped, and `other` has continued with the same source. A restart with another
    /// selection looks like that.
    pub(crate) fn is_replaced_by(&self, other: &Self) -> bool {
        other.source == self.source
            && other.written_ms > self.written_ms.saturating_add(self.lease_ms)
    }

    pub(crate) fn set_names<'a>(&mut self, topics: impl Iterator<Item = &'a String>) {
        self.names = topics.take(NAMES_MAX).cloned().collect();
    }

    pub(crate) fn set_rejected<'a>(&mut self, topics: impl Iterator<Item = &'a String>) {
        self.rejected = topics.take(NAMES_MAX).cloned().collect();
    }

    /// The selected topics. Of very many named ones, it lacks some that had a mirror topic.
    pub(crate) fn selection(&self) -> Outcome<TopicSelection> {
        let matching = self.matching.iter().map(|text| Pattern::new(text));
        let excluded = self.excluded.iter().map(|text| Pattern::topics(text));
        let others = if self.all {
            Selection::All
        } else {
            Selection::Matching(matching.collect::<Outcome<_>>()?)
        };
        Ok(TopicSelection {
            names: self.names.clone(),
            others,
            excluded: Selection::Matching(excluded.collect::<Outcome<_>>()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_scope_selects_what_the_mirror_does() {
        let selection = TopicSelection {
            names: ["__named".to_owned()].into(),
            others: Selection::Matching(vec![Pattern::new("eu-[a-z,]+").unwrap()]),
            excluded: Selection::Matching(vec![Pattern::topics("eu-tmp, eu-log").unwrap()]),
        };
        let mut scope = Scope::new("cluster", &selection);
        scope.set_names(selection.names.iter());
        let stored: Scope = serde_json::from_value(serde_json::json!(scope)).unwrap();
        let restored = stored.selection().unwrap();
        let topics = ["eu-orders", "__named", "eu-log", "us-orders", "__other"];
        let selected = topics.map(|topic| restored.contains(topic).unwrap());
        assert_eq!(selected, [true, true, false, false, false]);
    }
}
