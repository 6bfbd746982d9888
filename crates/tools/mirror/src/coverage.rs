//! Finds the selected topics of the source that the destination has no copy of.
//!
//! `--all`, `--matching` and the default of a command select among the topics that the mirror selects. So a migration
//! of a few topics does not fail because of the others.

use std::collections::BTreeSet;

use ottla_client::Cluster;
use ottla_client::advice::{OTTLA, operands};
use ottla_client::failure::{Outcome, failed};
use serde::Serialize;

use crate::TopicSelection;
use crate::groups::name_some;
use crate::inventory::Inventory;
use crate::layout::Layout;
use crate::selection::pattern_of;
use crate::store::Store;
use crate::topics::Origin;

/// The findings about a command's selection that its inventory of topics does not show.
#[derive(Debug, Default, Serialize)]
pub struct Coverage {
    /// The source's topics that have no mirror topic; empty without the source.
    pub unmirrored_topics: Vec<String>,
    /// The topics that the command and the mirror select, but that have no copy.
    pub missing_topics: Vec<MissingTopic>,
    /// Why further topics or groups may be missing.
    pub warnings: Vec<String>,
    /// The warnings that stop a planned promotion, and fail a verification.
    #[serde(skip)]
    pub(crate) losses: Vec<String>,
}

/// A selected topic without a copy.
#[derive(Debug, Serialize)]
pub struct MissingTopic {
    /// The topic name.
    pub topic: String,
    /// The cause and its remedy.
    pub message: String,
    /// Whether a running mirror may create it in its next round.
    #[serde(skip)]
    pub(crate) is_new: bool,
}

/// The selections of the mirrors of one source.
struct Mirrors {
    selections: Vec<TopicSelection>,
    rejected: BTreeSet<String>,
}

impl Coverage {
    /// Returns what the mirror has last reported, for a command without the source.
    pub(crate) fn reported(
        inventory: &Inventory,
        store: &Store,
        selection: &TopicSelection,
    ) -> Outcome<Self> {
        let mut coverage = Self::default();
        let mut rejected = BTreeSet::new();
        let sources: BTreeSet<_> =
            inventory.topics.values().map(|topic| topic.origin.cluster_id()).collect();
        for scope in sources.into_iter().flat_map(|source| store.current_scopes(source)) {
            rejected.extend(&scope.rejected);
            coverage.add_warnings(scope.warnings.clone());
        }
        for name in rejected {
            if selection.admits(name)? && !inventory.has_mirror_topic(name) {
                coverage.missing_topics.push(MissingTopic::new(name, inventory, false));
            }
        }
        Ok(coverage)
    }

    /// Compares the inventory with the source's topics. Also returns the source's layout of the inventory's topics.
    pub(crate) async fn read(
        source: &mut Cluster,
        inventory: &Inventory,
        store: &Store,
        selection: &TopicSelection,
    ) -> Outcome<(Self, Layout)> {
        let mut layout = Layout::read(source, selection).await?;
        layout.topics.append(&mut layout.left_out);
        let mirrors = Mirrors::new(store, &layout.cluster_id)?;
        let copies = inventory.topics.values().map(|topic| (topic.id, &topic.origin));
        let promoted = store.promoted_origins(copies);
        let mut coverage = Self::default();
        for (name, topic) in &layout.topics {
            let origin = Origin::new(&layout, topic);
            if coverage.has_copy(inventory, name, &origin) {
                continue;
            }
            coverage.unmirrored_topics.push(name.clone());
            if !selection.admits(name)? {
                continue;
            }
            let is_rejected = mirrors.rejected.contains(name);
            if promoted.contains(&origin) && !is_rejected {
                coverage.warnings.push(describe_replaced(name));
            } else if mirrors.select(name)? {
                let is_new = !is_rejected && !inventory.has_ordinary_topic(name);
                coverage.missing_topics.push(MissingTopic::new(name, inventory, is_new));
            } else if mirrors.are_unknown()
                && selection.contains(name)?
                && inventory.has_ordinary_topic(name)
            {
                coverage.missing_topics.push(MissingTopic::of_earlier_release(name));
            }
        }
        let mut unlisted = BTreeSet::new();
        for name in mirrors.names() {
            let is_known = layout.topics.contains_key(name) || inventory.topics.contains_key(name);
            if !is_known && selection.admits(name)? {
                unlisted.insert(name.clone());
            }
        }
        coverage.add_unlisted(source, inventory, unlisted).await?;
        let known = layout.topics.keys().chain(inventory.all_names()).chain(mirrors.names());
        coverage.warnings.extend(selection.excluded.describe_unmatched("--exclude", known)?);
        layout.topics.retain(|name, _| inventory.topics.contains_key(name));
        Ok((coverage, layout))
    }

    /// Whether the source's topic has a mirror topic or a promoted copy. Warns if that is the copy of a predecessor.
    fn has_copy(&mut self, inventory: &Inventory, name: &str, origin: &Origin) -> bool {
        // A mirror topic of another origin has stopped, which each command reports by itself.
        if inventory.has_mirror_topic(name) {
            return true;
        }
        let Some(copy) = inventory.topics.get(name) else { return false };
        if copy.origin.is_unknown() || copy.origin == *origin {
            return true;
        }
        if copy.origin.cluster_id() != origin.cluster_id() {
            return false;
        }
        self.add_loss(format!(
            "the source has recreated topic {name}, whose earlier copy is promoted; the new topic is not copied"
        ));
        true
    }

    /// Adds the topics that a mirror names, but that the source has not listed. Only a request by name tells a denied
    /// topic from one that does not exist.
    async fn add_unlisted(
        &mut self,
        source: &mut Cluster,
        inventory: &Inventory,
        names: BTreeSet<String>,
    ) -> Outcome {
        if names.is_empty() {
            return Ok(());
        }
        let found = Layout::read(source, &TopicSelection::named(names.clone())).await?;
        for name in &names {
            if found.errors.contains_key(name) || found.topics.contains_key(name) {
                self.missing_topics.push(MissingTopic::new(name, inventory, false));
            } else {
                let loss = format!(
                    "the mirror selects topic {name}, which the source does not have; correct that name in the \
                     mirror's arguments, or add `--exclude {}`",
                    pattern_of([name.as_str()])
                );
                self.add_loss(loss);
            }
        }
        Ok(())
    }

    pub(crate) fn add_warnings(&mut self, warnings: Vec<String>) {
        self.warnings.extend(warnings);
        self.warnings.sort();
        self.warnings.dedup();
    }

    pub(crate) fn add_loss(&mut self, loss: String) {
        self.warnings.push(loss.clone());
        self.losses.push(loss);
    }

    /// Fails if a selected topic may have no copy.
    pub fn require_certainty(&self) -> Outcome {
        self.require_all()?;
        if self.losses.is_empty() {
            return Ok(());
        }
        Err(failed(
            "selected topics may lack a copy; follow the warnings above, or name the topics to verify",
        ))
    }

    /// Fails if a selected topic has no copy.
    pub fn require_all(&self) -> Outcome {
        let names: Vec<_> = self.missing_topics.iter().map(|it| it.topic.clone()).collect();
        let Some(names) = name_some(&names) else { return Ok(()) };
        Err(failed(format_args!("the destination has no copy of the selected topic {names}")))
    }
}

impl MissingTopic {
    fn new(name: &str, inventory: &Inventory, is_new: bool) -> Self {
        let message = if inventory.has_ordinary_topic(name) {
            describe_ordinary(name)
        } else {
            format!(
                "topic {name} is not mirrored: it has no mirror topic; check that `ottla mirror run` is running, and \
                 read its log. {}",
                describe_exclusion(name)
            )
        };
        Self { topic: name.to_owned(), message, is_new }
    }

    fn of_earlier_release(name: &str) -> Self {
        let message = format!(
            "topic {name} is an ordinary topic on the destination, and the mirror is too old to report whether it \
             selects that topic; if it does not, add `--exclude {}`. Otherwise upgrade the mirror, and repeat the command",
            pattern_of([name])
        );
        Self { topic: name.to_owned(), message, is_new: false }
    }
}

impl Mirrors {
    fn new(store: &Store, source: &str) -> Outcome<Self> {
        let mut mirrors = Self { selections: Vec::new(), rejected: BTreeSet::new() };
        for scope in store.current_scopes(source) {
            mirrors.selections.push(scope.selection()?);
            mirrors.rejected.extend(scope.rejected.iter().cloned());
        }
        Ok(mirrors)
    }

    /// A mirror before release 0.2.3 does not store its selection.
    const fn are_unknown(&self) -> bool {
        self.selections.is_empty()
    }

    fn select(&self, topic: &str) -> Outcome<bool> {
        for selection in &self.selections {
            if selection.contains(topic)? {
                return Ok(true);
            }
        }
        Ok(self.rejected.contains(topic))
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        self.selections.iter().flat_map(|selection| &selection.names)
    }
}

/// The applications own a promoted topic, and may delete or recreate it.
pub(crate) fn describe_replaced(name: &str) -> String {
    format!(
        "topic {name} was promoted, and has been deleted or recreated on the destination since, so it lacks the \
         source's records. To copy it again, stop its clients there, delete it, and restart the mirror"
    )
}

/// Explains why the mirror does not copy into a topic that it has not created.
pub(crate) fn describe_ordinary(name: &str) -> String {
    format!(
        "topic {name} is not mirrored: the destination has an ordinary topic of that name; check -b. To copy the \
         topic, stop its clients on the destination (they would recreate it) and run `{OTTLA} topic delete {}`, \
         which loses its records there. {}",
        operands(&[name]),
        describe_exclusion(name)
    )
}

fn describe_exclusion(name: &str) -> String {
    format!(
        "To go on without the source's records, add `--exclude {}` to `ottla mirror run` and to the other commands",
        pattern_of([name])
    )
}
