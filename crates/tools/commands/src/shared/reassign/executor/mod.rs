//! Reaches a job's goal: plans, reassigns in batches, replans when the cluster changes, and cleans up.

mod clean_up;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ottla_metadata::planner::{BrokerState, Change, Goal};
use ottla_protocol::messages::AlterPartitionReassignmentsRequest;

use super::adaptive::AdaptiveThrottle;
use super::job::{Job, Review, WarningKind, min_isr_by_topic, name};
use super::journal::Mode;
use super::survey::{Status, View, target, topics_of};
use super::throttles::Throttles;
use super::{batch, leaders};
use crate::client::admin::reassignments::Assignment;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::runtime::until_signal;
use crate::shared::cordon::cordon;
use crate::shared::messages::{list, say, warn};
use crate::shared::requests::retry;

/// The most plans of one run, and the most consecutive ones that complete no reassignment.
const ROUNDS_MAX: usize = 100;
const IDLE_ROUNDS_MAX: usize = 6;
const REPLAN_PAUSE: Duration = Duration::from_secs(1);

/// Reaches the goal and verifies it with fresh metadata. SIGINT and SIGTERM cancel the moves in progress.
pub(crate) async fn execute(job: &Job, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut run = Run {
        job,
        cluster,
        out,
        throttles: Throttles::new(),
        adaptive: None,
        brokers: BTreeSet::new(),
        min_isr: BTreeMap::new(),
        changed: BTreeMap::new(),
        completed: 0,
        disturbance: None,
        warned: BTreeSet::new(),
        unthrottled_topics: BTreeSet::new(),
        started: Instant::now(),
        keeps_moves: false,
    };
    let reached = until_signal(run.reach_goal()).await;
    // An interrupted request may have left a partly read response on a connection.
    run.cluster.disconnect();
    let cleaned = until_signal(run.clean_up(reached.is_err())).await;
    if let Err(failure) = &cleaned
        && !run.throttles.journal.undo.is_empty()
    {
        warn(&format!(
            "failed to clean up: {failure}. Moves in progress continue and the throttles stay; {}",
            run.how_to_restore()
        ));
    }
    reached.and(cleaned)
}

struct Run<'a> {
    job: &'a Job,
    cluster: &'a mut Cluster,
    out: &'a mut Out,
    throttles: Throttles,
    adaptive: Option<AdaptiveThrottle>,
    /// The running brokers that take part in the current batch.
    brokers: BTreeSet<i32>,
    min_isr: BTreeMap<String, usize>,
    /// The partitions that this run reassigned, each with its replicas before the latest change.
    changed: Assignment,
    /// The number of reassignments that completed, including those of others that the run waited for.
    completed: usize,
    /// Why the current plan is out of date.
    disturbance: Option<String>,
    /// The kinds of the printed warnings.
    warned: BTreeSet<WarningKind>,
    /// The topics that the run has reported as unthrottled.
    unthrottled_topics: BTreeSet<String>,
    started: Instant,
    /// Whether the moves in progress continue after the command, because `--wait` has passed.
    keeps_moves: bool,
}

impl Run<'_> {
    async fn reach_goal(&mut self) -> Outcome {
        self.claim().await?;
        let mut sizes = BTreeMap::new();
        let mut idle_rounds = 0;
        for round in 0..ROUNDS_MAX {
            let mut view = View::take(self.cluster, self.job).await?;
            self.throttles.journal.renew(self.cluster).await?;
            if self.job.goal == Goal::Balance {
                keep_sizes(&mut view, &mut sizes);
            }
            self.min_isr = min_isr_by_topic(&view.layout);
            let review = self.job.review(&view);
            self.admit(&review, &view, round == 0).await?;
            if review.changes.is_empty() && review.awaited.is_empty() {
                return self.finish(&review, &view).await;
            }
            let before = self.completed;
            self.disturbance = None;
            self.apply(review, &view).await?;
            idle_rounds = if self.completed > before { 0 } else { idle_rounds + 1 };
            if idle_rounds == IDLE_ROUNDS_MAX {
                break;
            }
            if let Some(why) = &self.disturbance {
                say(self.out, &format!("Planning again: {why}."));
                tokio::time::sleep(REPLAN_PAUSE).await;
            }
        }
        let why = self.disturbance.as_deref().unwrap_or("the assignment keeps changing");
        Err(Failure::Failed(format!("failed to complete the reassignment: {why}")))
    }

    async fn claim(&mut self) -> Outcome {
        self.throttles.journal.claim(self.cluster, self.out).await?;
        match self.throttles.journal.mode {
            Mode::Memory => warn(
                "these brokers cannot store the previous throttles, so only this process can \
                 restore them; if it is killed, use the commands that it prints",
            ),
            Mode::Denied if self.job.options.rate.is_some() => {
                let text = "--rate requires AlterConfigs on the cluster, which this user lacks";
                return Err(Failure::Failed(text.to_owned()));
            }
            Mode::Denied => {
                warn("this user lacks AlterConfigs on the cluster, so moves run unthrottled")
            }
            Mode::Claiming | Mode::Durable | Mode::Lost => {}
        }
        Ok(())
    }

    /// Rejects a plan with blocked partitions. Cordons the drained brokers once the first plan is accepted.
    async fn admit(&mut self, review: &Review, view: &View, is_first: bool) -> Outcome {
        if review.is_blocked() && !self.job.options.allow_partial {
            let state = if is_first { "nothing was moved" } else { "the job is incomplete" };
            let hint =
                if review.changes.is_empty() { "" } else { " (--allow-partial moves the others)" };
            return Err(review.reject(view, &format!("{state}{hint}")));
        }
        for warning in &review.warnings {
            // A later plan repeats a warning with other partitions.
            if self.warned.insert(warning.kind) {
                warn(&warning.text);
            }
        }
        if is_first && let Goal::Drain(brokers) = &self.job.goal {
            for broker in brokers {
                cordon(*broker, self.cluster, self.out).await?;
                self.throttles.journal.renew(self.cluster).await?;
            }
        }
        Ok(())
    }

    async fn finish(&mut self, review: &Review, view: &View) -> Outcome {
        let is_balance = self.job.goal == Goal::Balance;
        let changed = &self.changed;
        let is_selected =
            |partition: &TopicPartition| is_balance || changed.contains_key(partition);
        leaders::elect(self.cluster, &view.layout, is_selected).await?;
        if review.is_blocked() {
            Err(review.reject(view, "all other partitions have their target replicas"))
        } else {
            Ok(())
        }
    }

    /// Works through one plan, or through as much of it as stays valid.
    async fn apply(&mut self, review: Review, view: &View) -> Outcome {
        let adopted = self.own_moves(&view.status);
        if !adopted.is_empty() {
            say(self.out, &format!("Resuming {} reassignment(s).", adopted.len()));
            let is_new = false;
            return self.run_batch(&adopted, view, is_new).await;
        }
        if review.changes.is_empty() {
            say(
                self.out,
                &format!("Waiting for the reassignment of {}.", list(review.awaited.keys())),
            );
            let is_own = false;
            return self.watch(review.awaited, is_own).await;
        }
        let mut left = review.changes.len();
        for batch in batch::split(review.changes, self.job.options.at_a_time) {
            if self.completed > 0 {
                let is_moving = false;
                self.check_wait(is_moving)?;
            }
            self.validate(&batch, view).await?;
            if self.disturbance.is_none() {
                say(self.out, &format!("Reassigning {} of {left} partitions.", batch.len()));
                let is_new = true;
                self.run_batch(&batch, view, is_new).await?;
            }
            if self.disturbance.is_some() {
                break;
            }
            left -= batch.len();
        }
        Ok(())
    }

    /// Sets `disturbance` unless the brokers and the batch's partitions are still as the plan assumed.
    async fn validate(&mut self, batch: &[Change], view: &View) -> Outcome {
        let names: Vec<_> = batch.iter().map(name).collect();
        let status = Status::take(self.cluster, Some(&topics_of(&names))).await?;
        let is_stale = |(change, name): &(&Change, &TopicPartition)| {
            let part = status.partitions.get(name);
            status.ongoing.contains_key(name)
                || part.is_none_or(|part| part.replica_nodes != change.from || part.leader_id < 0)
        };
        if let Some(id) = status.running.symmetric_difference(&view.status.running).next() {
            self.disturbance = Some(format!("broker {id} stopped or started"));
        } else if let Some((_, name)) = batch.iter().zip(&names).find(is_stale) {
            self.disturbance = Some(format!("{name} changed"));
        }
        Ok(())
    }

    /// Throttles a batch, submits it if it is new, and waits for it.
    async fn run_batch(&mut self, batch: &[Change], view: &View, is_new: bool) -> Outcome {
        let mut targets: Assignment =
            batch.iter().map(|change| (name(change), change.to.clone())).collect();
        self.changed.extend(batch.iter().map(|change| (name(change), change.from.clone())));
        self.brokers.clear();
        if !batch.iter().all(batch::is_reorder) {
            self.throttles.journal.undo.moves.clone_from(&targets);
            self.throttle(batch, view).await?;
        }
        if is_new && self.disturbance.is_some() {
            // A broker did not respond to its throttle, so submit nothing and let the caller plan again.
            targets.clear();
        } else if is_new {
            let wanted = targets.iter().map(|(name, to)| (name.clone(), Some(to.clone())));
            for (name, failure) in self.alter(&wanted.collect()).await? {
                targets.remove(&name);
                self.disturbance = Some(format!("the controller rejected {failure}"));
            }
        }
        let is_own = true;
        self.watch(targets, is_own).await?;
        self.throttles.journal.renew(self.cluster).await?;
        self.throttles.remove_entries(self.cluster).await?;
        self.throttles.journal.undo.moves.clear();
        Ok(())
    }

    async fn throttle(&mut self, batch: &[Change], view: &View) -> Outcome {
        if self.throttles.journal.mode == Mode::Denied {
            return Ok(());
        }
        let copying = batch.iter().filter(|change| change.adding().next().is_some());
        let brokers = copying.flat_map(|change| change.from.iter().chain(&change.to)).copied();
        self.brokers = brokers.filter(|id| view.layout.state(*id) != BrokerState::Down).collect();
        if self.job.options.rate.is_none() && self.adaptive.is_none() && !self.brokers.is_empty() {
            let names: Vec<_> = batch.iter().map(name).collect();
            self.adaptive = Some(AdaptiveThrottle::new(self.cluster, &names).await);
        }
        if let Some(rate) = self.rate() {
            let silent = self.throttles.set_rate(self.cluster, &self.brokers, rate).await?;
            self.disturbance = silent.first().map(|id| format!("broker {id} does not respond"));
        }
        let denied = self.throttles.add_entries(self.cluster, batch).await?;
        if !denied.is_empty() && self.job.options.rate.is_some() {
            return Err(Failure::Failed(format!(
                "--rate requires AlterConfigs on the topics, which this user lacks on {}",
                list(&denied)
            )));
        }
        for topic in denied {
            if self.unthrottled_topics.insert(topic.clone()) {
                warn(&format!(
                    "this user lacks AlterConfigs on topic {topic}, so its moves run unthrottled"
                ));
            }
        }
        Ok(())
    }

    fn rate(&self) -> Option<i64> {
        self.job.options.rate.or(self.adaptive.as_ref().map(AdaptiveThrottle::rate))
    }

    /// Starts or cancels reassignments, and returns the rejected ones.
    async fn alter(
        &mut self,
        wanted: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
    ) -> Outcome<Vec<(TopicPartition, Failure)>> {
        let changes_factor = matches!(self.job.goal, Goal::ReplicationFactor { .. });
        retry(self.cluster, async |cluster| {
            // Only version 1 can make the controller reject a change of the replication factor.
            let mut can_forbid = false;
            if cluster.nodes.contains_key(&cluster.controller) {
                let connection = cluster.node(cluster.controller).await?;
                can_forbid =
                    connection.version::<AlterPartitionReassignmentsRequest>(i16::MAX)? >= 1;
            }
            cluster.alter_partition_reassignments(wanted, changes_factor || !can_forbid).await
        })
        .await
    }

    /// Fails once `--wait` has passed. `is_moving` tells whether reassignments are in progress.
    fn check_wait(&mut self, is_moving: bool) -> Outcome {
        if self.job.wait.is_none_or(|wait| self.started.elapsed() < wait) {
            return Ok(());
        }
        self.keeps_moves = is_moving;
        Err(Failure::Failed("--wait timed out; repeat this command to continue".to_owned()))
    }

    /// The ongoing reassignments that this run started or adopted.
    fn own_moves(&self, status: &Status) -> Vec<Change> {
        let moves = self.throttles.journal.undo.moves.iter();
        let own = moves.filter_map(|(name, to)| {
            let ongoing = status.ongoing.get(name).filter(|ongoing| target(ongoing) == *to)?;
            let (topic, index) = (name.topic.as_str().into(), name.partition);
            let (from, to) = (ongoing.sources(), to.clone());
            Some(Change { topic, index, from, to, bytes: 0, loses_rack: false })
        });
        own.collect()
    }
}

/// Gives each partition the size that it had when the run first saw it. With sizes that follow the producers,
/// every plan could find something new to balance.
fn keep_sizes(view: &mut View, sizes: &mut BTreeMap<TopicPartition, u64>) {
    for partition in view.layout.partitions.iter_mut().filter(|one| !one.isr.is_empty()) {
        let name = TopicPartition::new(&*partition.topic, partition.index);
        partition.bytes = *sizes.entry(name).or_insert(partition.bytes);
    }
}
