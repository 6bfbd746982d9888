//! Creates the mirror topics, and makes their partition counts and settings follow the source.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use ottla_client::failure::{Outcome, check, failed};
use ottla_client::{Cluster, now_millis};
use ottla_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest};
use ottla_protocol::mirror::{MirrorCondition, MirrorState, SOURCE_KEY, STATE_KEY};
use ottla_protocol::{ErrorCode, Uuid};

use super::shared::{Shared, Topic};
use super::validation::Validation;
use crate::advice::of_source;
use crate::layout::{Layout, TopicLayout};
use crate::scope::Scope;
use crate::store::Store;
use crate::topics::{self, Changes, Origin, Settings};
use crate::{coverage, visibility};

const TASK: &str = "topics";
/// The pause after a round that has created partitions, for the brokers to learn of them.
const PROPAGATION_PAUSE: Duration = Duration::from_millis(100);
/// How often the mirror checks what the source's ACLs hide. The check lists all logs, and may log denied requests.
const VISIBILITY_INTERVAL: Duration = Duration::from_secs(300);
/// A controller accepts 10,000 metadata records per request: one for each partition and each setting.
const RECORDS_PER_REQUEST: usize = 5000;

pub(super) struct Discovery {
    shared: Rc<Shared>,
    source: Cluster,
    destination: Cluster,
    /// The source's cluster id at the start. Another cluster at its address gets no topics.
    cluster_id: String,
    store: Store,
    /// The id of each topic that this process has seen on the destination: as a mirror topic, if it ever was one.
    ids: BTreeMap<String, Uuid>,
    /// Applications own these names, and may delete and recreate the topics.
    promoted: BTreeSet<String>,
    /// The warnings about the selection that the log has.
    logged: BTreeSet<String>,
    /// The changes that retain less and wait for the validation of their topic, by its id on the destination.
    reductions: BTreeMap<Uuid, Reduction>,
    visibility_due: Instant,
}

struct Reduction {
    changes: Changes,
    /// When the source first had these values.
    read_ms: i64,
}

/// A selected topic that is an ordinary one on the destination.
struct Ordinary {
    name: String,
    id: Uuid,
    /// The source's topic of this name.
    origin: Option<Origin>,
}

/// The findings and planned changes of one round.
#[derive(Default)]
struct Round {
    topics: BTreeMap<String, Option<Topic>>,
    ordinary: Vec<Ordinary>,
    to_create: Vec<CreatableTopic>,
    to_grow: Vec<CreatePartitionsTopic>,
    to_alter: Vec<(String, Changes)>,
    reductions: BTreeMap<Uuid, Reduction>,
    /// The named topics that the source does not have yet.
    awaited: BTreeSet<String>,
    problems: Vec<String>,
    /// The topics that only an operator can make work, each with the reason.
    rejected: BTreeMap<String, String>,
    /// The mirror topics that `--exclude` leaves out.
    excluded: BTreeMap<String, Uuid>,
    has_created: bool,
}

/// A topic on one side, if it exists.
type Side<'a> = Option<(&'a TopicLayout, Outcome<Settings>)>;

impl Discovery {
    pub(super) fn new(shared: Rc<Shared>, source: Cluster, destination: Cluster) -> Self {
        let cluster_id = source.id.clone().unwrap_or_default();
        shared.scope.replace(Scope::new(&cluster_id, &shared.options.topics));
        Self {
            shared,
            source,
            destination,
            cluster_id,
            store: Store::default(),
            ids: BTreeMap::new(),
            promoted: BTreeSet::new(),
            logged: BTreeSet::new(),
            reductions: BTreeMap::new(),
            visibility_due: Instant::now(),
        }
    }

    /// Runs the first round. Fails if none of the named topics can be mirrored.
    pub(super) async fn start(&mut self) -> Outcome {
        let selection = &self.shared.options.topics;
        let named_count = selection.required()?.len();
        let has_only_named_topics = selection.others.is_empty();
        // The next round reports any problem that lasts.
        let Ok(round) = self.round().await else { return Ok(()) };
        if has_only_named_topics && round.rejected.len() >= named_count {
            return Err(failed(round.problems.join("; ")));
        }
        Ok(())
    }

    pub(super) async fn run(mut self) {
        let mut pause = PROPAGATION_PAUSE;
        loop {
            tokio::time::sleep(pause).await;
            let round = self.round().await;
            pause = if round.as_ref().is_ok_and(|it| it.has_created) {
                PROPAGATION_PAUSE
            } else {
                self.shared.interval()
            };
            let problems = round.map_or_else(
                |it| vec![format!("failed to follow the topics: {it}")],
                |it| it.problems,
            );
            self.shared.report(TASK, problems);
        }
    }

    async fn round(&mut self) -> Outcome<Round> {
        let mut round = self.survey().await?;
        self.reductions = std::mem::take(&mut round.reductions);
        self.exclude_promoted(&mut round).await?;
        if self.shared.topics.replace(round.topics.clone()) != round.topics {
            self.shared.wake_leases.notify_one();
            self.shared.wake_routing.notify_one();
        }
        self.shared.excluded.replace(std::mem::take(&mut round.excluded));
        self.create(&mut round).await?;
        self.shared.rejected.replace(round.rejected.clone());
        let rejected = round.rejected.keys().filter(|name| !round.awaited.contains(*name));
        self.shared.scope.borrow_mut().set_rejected(rejected);
        let names = self.shared.options.topics.required()?;
        self.shared.scope.borrow_mut().set_names(round.awaited.iter().chain(&names));
        self.grow(&mut round).await?;
        self.alter(&mut round).await?;
        if Instant::now() >= self.visibility_due {
            self.check_visibility().await;
        }
        Ok(round)
    }

    async fn check_visibility(&mut self) {
        self.visibility_due = Instant::now() + VISIBILITY_INTERVAL;
        let options = &self.shared.options;
        let warnings =
            visibility::warnings(&self.source, &options.topics, !options.groups.is_empty()).await;
        self.shared.scope.borrow_mut().warnings.clone_from(&warnings);
        warnings.into_iter().for_each(|warning| self.log_once(format!("warning: {warning}")));
    }

    fn log_once(&mut self, line: String) {
        if !self.logged.contains(&line) {
            self.shared.log(&line);
            self.logged.insert(line);
        }
    }

    async fn survey(&mut self) -> Outcome<Round> {
        let shared = Rc::clone(&self.shared);
        let selection = &shared.options.topics;
        let source = Layout::read(&mut self.source, selection).await?;
        if source.cluster_id != self.cluster_id {
            return Err(failed(format_args!(
                "the source was cluster {}, but is now {}",
                self.cluster_id, source.cluster_id
            )));
        }

        let destination = Layout::read(&mut self.destination, selection).await?;
        let names = destination.topics.keys().chain(destination.left_out.keys());
        let mut current = topics::describe(&mut self.destination, None, names).await?;
        let is_ours = |name: &&String| {
            let mirror = current.get(*name).and_then(|it| it.as_ref().ok()?.mirror());
            mirror.is_some_and(|(_, origin)| origin.cluster_id() == self.cluster_id)
        };
        let mut round = Round::default();
        for (name, topic) in destination.left_out.iter().filter(|(name, _)| is_ours(name)) {
            if selection.excluded.contains(name)? {
                round.excluded.insert(name.clone(), topic.id);
            }
        }
        let mirrored = destination.topics.keys().filter(is_ours).cloned().collect();
        let source = source.confirm(&mut self.source, mirrored).await?;
        let mut wanted = topics::describe_at_leaders(&mut self.source, &source).await?;

        let mut names = selection.required()?;
        names.extend(source.topics.keys().chain(destination.topics.keys()).cloned());
        for name in &names {
            let original = source.topics.get(name).zip(wanted.remove(name));
            let copy = destination.topics.get(name).zip(current.remove(name));
            match destination.errors.get(name) {
                Some(error) => round.reject(name, format!("destination: {error}")),
                None => self.plan(&mut round, &source, name, original, copy),
            }
        }
        for name in source.left_out.keys() {
            if !selection.excluded.contains(name)? {
                self.log_once(format!(
                    "skipping topic {name}, because it begins with two underscores; add its name to mirror it"
                ));
            }
        }
        let covered = names.iter().chain(source.left_out.keys()).chain(destination.left_out.keys());
        let mut unmatched = selection.excluded.describe_unmatched("--exclude", covered)?;
        unmatched.extend(shared.options.skip_gaps.describe_unmatched("--skip-gaps", names.iter())?);
        unmatched.into_iter().for_each(|warning| self.log_once(format!("warning: {warning}")));
        if names.is_empty() {
            round.problems.push("no topic of the source is selected yet".to_owned());
        }
        Ok(round)
    }

    fn plan(
        &mut self,
        round: &mut Round,
        source: &Layout,
        name: &str,
        original: Side<'_>,
        copy: Side<'_>,
    ) {
        let is_named = self.shared.options.topics.names.contains(name);
        let Some((layout, described)) = copy else {
            return self.plan_creation(round, source, name, original);
        };
        let settings = match described {
            Ok(settings) => settings,
            Err(failure) => {
                if original.is_some() || is_named {
                    round.reject(name, format!("destination: {failure}"));
                }
                return;
            }
        };
        let mirror = settings.mirror();
        if mirror.is_some() {
            self.ids.insert(name.to_owned(), layout.id);
            self.promoted.remove(name);
        }
        let is_ours =
            mirror.as_ref().is_some_and(|(_, origin)| origin.cluster_id() == source.cluster_id);
        if original.is_none() && !is_ours && !is_named {
            return;
        }
        let Some((MirrorState::Active, origin)) = mirror else {
            // The topic is an ordinary one, or its promotion has begun. The mirror copies to neither.
            if settings.mirror().is_none() {
                let origin = original.map(|(topic, _)| Origin::new(source, topic));
                round.ordinary.push(Ordinary { name: name.to_owned(), id: layout.id, origin });
            }
            round.topics.insert(name.to_owned(), None);
            return;
        };
        let mut topic = Topic {
            id: layout.id,
            origin,
            partitions: layout.partition_count(),
            tombstone_retention_ms: settings.tombstone_retention_ms(),
        };
        match (topic.origin.find(source, name), original) {
            (Err(stop), _) => round.problems.push(format!(
                "topic {name} stopped ({}): {}",
                stop.cause,
                stop.explain(name)
            )),
            (_, Some((_, Err(failure)))) => round.problems.push(of_source(failure)),
            (_, Some((original, Ok(wanted)))) => {
                topic.tombstone_retention_ms = wanted.tombstone_retention_ms();
                let changes = self.allowed_changes(round, &topic, &settings, &wanted);
                round.follow(name, &topic, original.partition_count(), changes);
            }
            (_, None) => {}
        }
        round.topics.insert(name.to_owned(), Some(topic));
    }

    /// Plans the mirror topic for a selected name that the destination lacks, or rejects that name.
    fn plan_creation(&self, round: &mut Round, source: &Layout, name: &str, original: Side<'_>) {
        let Some((layout, described)) = original else {
            if let Some(error) = source.errors.get(name) {
                round.reject(name, of_source(error));
            } else {
                round.awaited.insert(name.to_owned());
                round.reject(name, format!("source: topic {name} does not exist"));
            }
            return;
        };
        match described {
            Ok(settings) => round.to_create.push(self.new_topic(source, name, layout, &settings)),
            Err(failure) => round.reject(name, of_source(failure)),
        }
    }

    /// Returns the changes that make the `current` settings follow the source's, without those that must wait.
    fn allowed_changes(
        &self,
        round: &mut Round,
        topic: &Topic,
        current: &Settings,
        wanted: &Settings,
    ) -> Changes {
        let (reduced, mut allowed): (Changes, Changes) =
            current.changes_for(wanted).into_iter().partition(|(key, value)| {
                value.as_ref().is_some_and(|value| current.would_retain_less(key, value))
            });
        if reduced.is_empty() {
            return allowed;
        }
        let read_ms = match self.reductions.get(&topic.id) {
            Some(earlier) if earlier.changes == reduced => earlier.read_ms,
            _ => now_millis(),
        };
        if Validation::of(&self.shared, topic).allows_settings(read_ms) {
            allowed.extend_from_slice(&reduced);
        }
        round.reductions.insert(topic.id, Reduction { changes: reduced, read_ms });
        allowed
    }

    fn new_topic(
        &self,
        source: &Layout,
        name: &str,
        layout: &TopicLayout,
        settings: &Settings,
    ) -> CreatableTopic {
        let mut configs = Settings::default().changes_for(settings);
        configs.push((STATE_KEY, Some(MirrorState::Active.name().to_owned())));
        configs.push((SOURCE_KEY, Some(Origin::new(source, layout).0)));
        let config = |(name, value): (&str, Option<String>)| CreatableTopicConfig {
            name: name.into(),
            value: value.map(Into::into),
            ..Default::default()
        };
        CreatableTopic {
            name: name.into(),
            num_partitions: grown(0, layout.partition_count()),
            replication_factor: self.shared.options.replicas.unwrap_or(-1),
            configs: configs.into_iter().map(config).collect(),
            unknown_tagged_fields: active(Uuid::ZERO).fields(),
            ..Default::default()
        }
    }

    async fn create(&mut self, round: &mut Round) -> Outcome {
        let mut rest = std::mem::take(&mut round.to_create).into_iter().peekable();
        while rest.peek().is_some() {
            let (mut topics, mut records) = (Vec::new(), 0);
            // The last topic may add over `RECORDS_PER_REQUEST` records, and the sum must fit the controller's limit.
            while records < RECORDS_PER_REQUEST / 2
                && let Some(topic) = rest.next()
            {
                records += topic.num_partitions.unsigned_abs() as usize + topic.configs.len();
                topics.push(topic);
            }
            let request = CreateTopicsRequest {
                topics,
                timeout_ms: self.destination.timeout_ms(),
                ..Default::default()
            };
            for result in self.destination.call_controller(&request, i16::MAX).await?.topics {
                let what = format_args!("failed to create the mirror topic {}", result.name);
                match check(what, result.error_code, result.error_message.as_deref()) {
                    Ok(()) => {
                        round.has_created = true;
                        self.shared.log(&format!("created the mirror topic {}", result.name));
                    }
                    Err(failure) => match failure.code() {
                        Some(ErrorCode::TopicAlreadyExists) => {}
                        Some(
                            ErrorCode::NotController
                            | ErrorCode::RequestTimedOut
                            | ErrorCode::ThrottlingQuotaExceeded,
                        ) => {
                            round.problems.push(failure.to_string());
                        }
                        Some(ErrorCode::InvalidConfig) => {
                            let remedy = topics::remedy_for_setting(&failure);
                            let remedy = remedy.as_deref().unwrap_or("check that -b names an up-to-date Ottla cluster");
                            round.reject(&result.name, format!("{failure}; {remedy}"));
                        }
                        Some(ErrorCode::PolicyViolation) => round.reject(&result.name, format!(
                            "{failure}; change the destination's limit, or set --replicas for a \
                             replication factor"
                        )),
                        _ => round.reject(&result.name, failure.to_string()),
                    },
                }
            }
        }
        Ok(())
    }

    async fn grow(&mut self, round: &mut Round) -> Outcome {
        for topic in std::mem::take(&mut round.to_grow) {
            let timeout_ms = self.destination.timeout_ms();
            let request =
                CreatePartitionsRequest { topics: vec![topic], timeout_ms, ..Default::default() };
            let response = self.destination.call_controller(&request, i16::MAX).await?;
            // A promotion and the destination's partition limit have the same error code, so both are reported.
            for result in &response.results {
                let what =
                    format_args!("failed to add partitions to the mirror topic {}", result.name);
                match check(what, result.error_code, result.error_message.as_deref()) {
                    Ok(()) => round.has_created = true,
                    Err(failure) => round.problems.push(failure.to_string()),
                }
            }
        }
        Ok(())
    }

    async fn alter(&mut self, round: &mut Round) -> Outcome {
        if round.to_alter.is_empty() {
            return Ok(());
        }
        // DescribeConfigs takes names. The retention of a recreated topic must not delete the old one's copy.
        let source = Layout::read(&mut self.source, &self.shared.options.topics).await?;
        let changes = round.to_alter.iter().filter_map(|(name, changes)| {
            let topic = round
                .topics
                .get(name)?
                .as_ref()
                .filter(|it| it.origin.find(&source, name).is_ok())?;
            Some((name.as_str(), active(topic.id), changes.clone()))
        });
        let validate_only = false;
        let failures =
            topics::alter(&mut self.destination, &changes.collect::<Vec<_>>(), validate_only)
                .await?;
        round.problems.extend(failures.iter().map(ToString::to_string));
        Ok(())
    }

    /// An ordinary topic is a problem, and a deleted one is copied again, unless it was promoted.
    async fn exclude_promoted(&mut self, round: &mut Round) -> Outcome {
        let ordinary = std::mem::take(&mut round.ordinary);
        for topic in &ordinary {
            self.ids.entry(topic.name.clone()).or_insert(topic.id);
        }
        let without_mirror_topic = ordinary
            .iter()
            .map(|topic| topic.name.as_str())
            .chain(round.to_create.iter().map(|it| &*it.name));
        let unexplained: Vec<_> = without_mirror_topic
            .filter(|name| !self.promoted.contains(*name))
            .filter_map(|name| self.ids.get_key_value(name))
            .collect();
        if !unexplained.is_empty() {
            self.store.refresh(&mut self.destination).await?;
        }
        let ordinary_ids: BTreeSet<_> = ordinary.iter().map(|topic| topic.id).collect();
        let is_promoted = |id: Uuid| {
            let Some(promotion) = self.store.promotion(id) else { return false };
            if promotion.is_recorded() {
                return Origin(promotion.origin).cluster_id() == self.cluster_id;
            }
            // Only checkpoints suggest this promotion, and a deleted mirror topic leaves those too.
            ordinary_ids.contains(&id)
        };
        for (name, _) in unexplained.into_iter().filter(|(_, id)| is_promoted(**id)) {
            self.promoted.insert(name.clone());
            self.shared
                .log(&format!("topic {name} is promoted; this process does not mirror it again"));
        }
        for deleted in round.to_create.extract_if(.., |it| self.promoted.contains(&*it.name)) {
            round.topics.insert(deleted.name.to_string(), None);
        }
        let copies = round.topics.values().flatten().map(|topic| (topic.id, &topic.origin));
        let promoted_origins = self.store.promoted_origins(copies);
        for topic in &ordinary {
            if self.promoted.contains(&topic.name) {
                continue;
            }
            if topic.origin.as_ref().is_some_and(|origin| promoted_origins.contains(origin)) {
                self.log_once(format!("warning: {}", coverage::describe_replaced(&topic.name)));
                continue;
            }
            // The group offsets wait for it, as for any other topic without a mirror topic.
            round.topics.remove(&topic.name);
            round.reject(&topic.name, coverage::describe_ordinary(&topic.name));
            if topic.origin.is_none() {
                round.awaited.insert(topic.name.clone());
            }
        }
        Ok(())
    }
}

impl Round {
    fn reject(&mut self, topic: &str, problem: String) {
        self.rejected.insert(topic.to_owned(), problem.clone());
        self.problems.push(problem);
    }

    fn follow(&mut self, name: &str, topic: &Topic, partitions: i32, changes: Changes) {
        if partitions > topic.partitions {
            self.to_grow.push(CreatePartitionsTopic {
                name: name.into(),
                count: grown(topic.partitions, partitions),
                assignments: None,
                unknown_tagged_fields: active(topic.id).fields(),
            });
        }
        if !changes.is_empty() {
            self.to_alter.push((name.to_owned(), changes));
        }
    }
}

/// The partition count that one request can reach.
fn grown(current: i32, wanted: i32) -> i32 {
    wanted.min(current.saturating_add(RECORDS_PER_REQUEST as i32))
}

const fn active(topic_id: Uuid) -> MirrorCondition {
    MirrorCondition { topic_id, state: MirrorState::Active }
}
