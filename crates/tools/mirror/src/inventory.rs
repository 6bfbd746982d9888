//! The destination's mirror topics and promoted topics, for the commands that inspect or promote them.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Cluster;
use ottla_client::failure::{Failure, Outcome, failed};
use ottla_protocol::Uuid;
use ottla_protocol::mirror::MirrorState;

use crate::TopicSelection;
use crate::checkpoint::Promotion;
use crate::layout::Layout;
use crate::store::Store;
use crate::topics::{self, Origin, Settings};

#[derive(Debug)]
pub(crate) struct Inventory {
    pub(crate) topics: BTreeMap<String, Topic>,
    /// The layout of exactly those topics.
    pub(crate) layout: Layout,
    /// The mirror topics that the command or the mirror excludes, sorted by name. They are not among `topics`.
    pub(crate) excluded: Vec<String>,
    /// The other topics that the selection covers.
    others: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) id: Uuid,
    pub(crate) origin: Origin,
    pub(crate) settings: Settings,
    pub(crate) phase: Phase,
}

#[derive(Debug)]
pub(crate) enum Phase {
    Mirror(MirrorState),
    Promoted(Promotion),
}

impl Inventory {
    /// Fails if a named topic is neither a mirror topic nor promoted, or if no selected topic is. Only its name
    /// selects the stale copy of a topic that the mirror excludes.
    pub(crate) async fn read(
        cluster: &mut Cluster,
        selection: &TopicSelection,
        store: &Store,
    ) -> Outcome<Self> {
        let mut layout = Layout::read(cluster, selection).await?;
        if let Some((_, error)) = layout.errors.pop_first() {
            return Err(failed(error));
        }
        layout.topics.append(&mut layout.left_out);
        let (mut found, mut excluded) = (BTreeMap::new(), Vec::new());
        for (name, settings) in topics::describe(cluster, None, layout.topics.keys()).await? {
            let Some(id) = layout.topics.get(&name).map(|topic| topic.id) else { continue };
            let is_named = selection.names.contains(&name);
            let is_admitted = selection.admits(&name)?;
            // A failed description is an error only for a topic that is named, or that the checkpoints do not rule out.
            let may_be_mirrored =
                store.checkpoints.contains_key(&(id, 0)) || store.checkpoints.is_empty();
            let is_relevant = is_admitted && (is_named || may_be_mirrored);
            let settings = match settings {
                Err(failure) if failure.is_not_found() || !is_relevant => continue,
                settings => settings?,
            };
            let (phase, origin) = match (settings.mirror(), store.promotion(id)) {
                (Some((state, origin)), _) => (Phase::Mirror(state), origin),
                (None, Some(done)) => (Phase::Promoted(done.clone()), Origin(done.origin)),
                (None, None) => continue,
            };
            let is_mirror = matches!(phase, Phase::Mirror(_));
            let is_stale_copy = is_mirror && store.is_excluded(id);
            if is_admitted && (is_named || !is_stale_copy) {
                found.insert(name, Topic { id, origin, settings, phase });
            } else if is_mirror {
                excluded.push(name);
            }
        }
        let missing = selection.required()?.into_iter().find(|name| !found.contains_key(name));
        let what = match missing {
            Some(name) if layout.topics.contains_key(&name) => {
                format!("topic {name} is not a mirror topic")
            }
            Some(name) => format!("topic {name} does not exist"),
            None if found.is_empty() && !excluded.is_empty() => {
                let names = excluded.join(", ");
                return Err(Failure::NotFound(format!(
                    "only excluded mirror topics are selected: {names}; give their names instead"
                )));
            }
            None if found.is_empty() => "no selected topic is a mirror topic".to_owned(),
            None => {
                let others = layout.topics.extract_if(.., |name, _| !found.contains_key(name));
                let others = others.map(|(name, _)| name).collect();
                return Ok(Self { topics: found, layout, excluded, others });
            }
        };
        Err(Failure::NotFound(format!(
            "{what}; check that -b names the destination, and read the log of `ottla mirror run`"
        )))
    }

    /// Whether a topic of this name is a mirror topic, even an excluded one.
    pub(crate) fn has_mirror_topic(&self, name: &str) -> bool {
        match self.topics.get(name) {
            Some(topic) => matches!(topic.phase, Phase::Mirror(_)),
            None => self.excluded.binary_search_by(|excluded| excluded.as_str().cmp(name)).is_ok(),
        }
    }

    /// Whether a topic of this name exists, and is no mirror topic.
    pub(crate) fn has_ordinary_topic(&self, name: &str) -> bool {
        let exists = self.topics.contains_key(name) || self.others.contains(name);
        exists && !self.has_mirror_topic(name)
    }

    /// The destination's topics that the selection covers.
    pub(crate) fn all_names(&self) -> impl Iterator<Item = &String> {
        self.topics.keys().chain(&self.others)
    }
}
