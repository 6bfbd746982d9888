//! Derives the broker-level default of a topic setting from the topic's row.

use std::sync::LazyLock;

use super::{BROKER, topic};
use crate::def::{KeyDef, UpdateMode};
use crate::key::same;

/// The defaults that no area lists. They follow all other broker settings.
pub(crate) static UNLISTED_DEFAULTS: LazyLock<Vec<KeyDef>> =
    LazyLock::new(|| unlisted(topic::KEYS));

/// Returns the default called `name`. An area lists it only to give it a position, a handle or its own text.
#[allow(clippy::panic, reason = "runs at compile time")]
pub(super) const fn topic_default(name: &str) -> KeyDef {
    let mut rows = topic::KEYS;
    while let [row, rest @ ..] = rows {
        if let Some(default) = derive(row)
            && same(default.name, name)
        {
            return default;
        }
        rows = rest;
    }
    panic!("no topic setting has this name as its first synonym")
}

const fn derive(topic: &KeyDef) -> Option<KeyDef> {
    let [name, ..] = *topic.synonyms else { return None };
    Some(KeyDef { name, update: UpdateMode::ClusterWide, synonyms: &[], ..*topic })
}

fn unlisted(topic_rows: &[KeyDef]) -> Vec<KeyDef> {
    let is_listed = |name: &str| BROKER.iter().copied().flatten().any(|row| row.name == name);
    topic_rows.iter().filter_map(derive).filter(|row| !is_listed(row.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::def::Default::Is;
    use crate::def::Valid::AtLeast;

    #[test]
    fn only_a_synonym_that_no_area_lists_adds_a_broker_setting() {
        let row = |name| KeyDef::int(name, Is("5"), "Text.").valid(AtLeast(1)).keeps("9").read();
        let topic_rows =
            [row("a"), row("b").synonyms(&["log.b"]), row("c").synonyms(&["log.segment.bytes"])];
        assert_eq!(unlisted(&topic_rows), [row("log.b").cluster_wide()]);
    }
}
