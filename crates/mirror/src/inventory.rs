//! The destination's mirror topics and promoted topics, for the commands that inspect or promote them.

use std::collections::BTreeMap;

use ottla_client::Cluster;
use ottla_client::failure::{Failure, Outcome, failed};
use ottla_protocol::Uuid;
use ottla_protocol::mirror::MirrorState;

use crate::Selection;
use crate::checkpoint::Promotion;
use crate::layout::Layout;
use crate::store::Store;
use crate::topics::{self, Origin, Settings};

#[derive(Debug)]
pub(crate) struct Inventory {
    pub(crate) topics: BTreeMap<String, Topic>,
    /// The layout of exactly those topics.
    pub(crate) layout: Layout,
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
    /// Fails if a named topic is neither a mirror topic nor promoted, or if no selected topic is.
    pub(crate) async fn read(
        cluster: &mut Cluster,
        selection: &Selection,
        store: &Store,
    ) -> Outcome<Self> {
        let mut layout = Layout::read(cluster, selection).await?;
        if let Some((_, error)) = layout.errors.pop_first() {
            return Err(failed(error));
        }
        let mut found = BTreeMap::new();
        for (name, settings) in topics::describe(cluster, None, layout.topics.keys()).await? {
            let Some(id) = layout.topics.get(&name).map(|topic| topic.id) else { continue };
            let is_relevant = matches!(selection, Selection::Named(_))
                || store.checkpoints.contains_key(&(id, 0))
                || store.checkpoints.is_empty();
            let settings = match settings {
                Err(failure) if failure.is_not_found() || !is_relevant => continue,
                settings => settings?,
            };
            let (phase, origin) = match (settings.mirror(), store.promotion(id)) {
                (Some((state, origin)), _) => (Phase::Mirror(state), origin),
                (None, Some(done)) => (Phase::Promoted(done.clone()), Origin(done.origin)),
                (None, None) => continue,
            };
            found.insert(name, Topic { id, origin, settings, phase });
        }
        let missing =
            selection.names().into_iter().flatten().find(|name| !found.contains_key(name));
        let what = match missing {
            Some(name) if layout.topics.contains_key(&name) => {
                format!("topic {name} is not a mirror topic")
            }
            Some(name) => format!("topic {name} does not exist"),
            None if found.is_empty() => "no selected topic is a mirror topic".to_owned(),
            None => {
                layout.topics.retain(|name, _| found.contains_key(name));
                return Ok(Self { topics: found, layout });
            }
        };
        Err(Failure::NotFound(format!(
            "{what}; check that -b names the destination, and the log of `ottla mirror run`"
        )))
    }

    /// Reads the source's layout of these topics. Also returns the other selected topics of the source.
    pub(crate) async fn source_layout(
        &self,
        source: &mut Cluster,
        selection: &Selection,
    ) -> Outcome<(Layout, Vec<String>)> {
        let mut layout = Layout::read(source, selection).await?;
        let others = layout.topics.extract_if(.., |name, _| !self.topics.contains_key(name));
        let others = others.map(|(name, _)| name).collect();
        Ok((layout, others))
    }
}
