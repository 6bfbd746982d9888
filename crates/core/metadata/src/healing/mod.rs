//! Self-healing: the active controller reassigns replicas away from dead brokers, and onto new
//! brokers.
//!
//! It runs in periodic iterations, called steps. Each step removes the throttles of completed
//! reassignments and starts the next planned reassignments.
//!
//! The [`Ledger`] holds the state that must survive a controller failover. It is written in the
//! same batch as the reassignments and their throttles. A new active controller computes a new
//! plan, and measures broker downtime from its own activation.

mod ledger;
mod planning;
mod reports;
mod step;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::planner::{Change, Goal, Plan};
use ottla_config::keys;
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

pub(crate) use self::ledger::KEY as LEDGER_KEY;
use self::ledger::Ledger;
pub use self::planning::PlanningTask;
use self::planning::{Planned, Planning};
use self::reports::Reports;
use self::step::Step;
use crate::configs::effective_broker;
use crate::controller::ControllerConfig;
use crate::image::{ConfigResource, Image};
use crate::placement::is_cordoned;
use crate::record::VersionedRecord;

/// The controller checks its automatic reassignments every `BUSY_INTERVAL` while it is planning or
/// running any. Otherwise, it checks at least every `IDLE_INTERVAL` whether any are needed.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The age at which a reassignment plan is discarded, because the replica sizes and free disk space
/// that it was based on are out of date.
const PLAN_LIFETIME: Duration = Duration::from_secs(300);
/// How long the controller waits before it plans reassignments again, if the last plan was empty.
/// The wait ends early if the set of dead or new brokers changes, or if a reassignment ends. The
/// controller adds one millisecond per partition, so that planning uses little CPU time even in a
/// large cluster.
const REPLAN_BACKOFF: Duration = Duration::from_secs(15);
/// The maximum number of automatic reassignments that the controller starts at once. It also limits
/// the size of a plan that moves replicas to new brokers.
const CHANGES_MAX: usize = 1000;

/// The result of one run of the controller's periodic task that reassigns replicas away from dead
/// brokers and onto new brokers.
#[derive(Debug, Default)]
pub struct HealingResult {
    /// The records that the caller must append to the metadata log atomically.
    pub records: Vec<VersionedRecord>,
    /// Log messages that describe the reassignment plans that the controller has just adopted.
    pub events: Vec<String>,
    /// A warning that explains why the controller cannot reassign replicas automatically. It is
    /// `None` if it would repeat the previous warning.
    pub warning: Option<String>,
    /// A task that computes a reassignment plan. Run it without holding the controller's lock.
    pub planning: Option<PlanningTask>,
}

/// Selects whether the controller computes a reassignment plan itself or leaves that to the caller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PlanningMode {
    /// The caller computes the reassignment plan, by running [`HealingResult::planning`] on another
    /// thread.
    #[default]
    Deferred,
    /// The controller computes the reassignment plan on the calling thread.
    Inline,
}

/// The `ottla.self.healing.*` settings of the active controller.
#[derive(Debug, Clone, Copy)]
struct Settings {
    is_enabled: bool,
    delay: Duration,
    dead_brokers_max: usize,
    moves_max: usize,
    rate: i64,
}

/// Reassigns replicas away from dead brokers and onto new brokers. Only the active controller uses
/// this state, and keeps it in memory.
#[derive(Debug, Default)]
pub(crate) struct Healer {
    next_step: Monotonic,
    /// For each broker that is fenced or unregistered, the time at which this controller first
    /// noticed that the broker was down.
    down_since: BTreeMap<BrokerId, Monotonic>,
    /// The last time at which too many brokers were down for the controller to reassign their
    /// replicas. Once enough brokers return, the controller waits `ottla.self.healing.delay.ms`
    /// from this time, because the other brokers may be about to return too.
    last_paused: Monotonic,
    /// The goal of the current reassignment plan (`changes`), and the time at which the plan
    /// expires.
    planned: Option<(Goal, Monotonic)>,
    changes: VecDeque<Change>,
    reports: Reports,
    planning: Option<Planning>,
    mode: PlanningMode,
    /// An in-memory copy of the dynamic config `ottla.self.healing.state`, which tracks automatic
    /// reassignments. If a client deletes that config, the controller restores it from this copy.
    ledger: Option<Ledger>,
    warning: Option<String>,
}

impl Settings {
    fn of(image: &Image, config: &ControllerConfig) -> Self {
        let config = effective_broker(&config.broker, image, config.node_id);
        let count = |key| usize::try_from(config.get::<i32>(key)).unwrap_or(1);
        let delay_ms = config.get(keys::OTTLA_SELF_HEALING_DELAY_MS);
        Self {
            is_enabled: config.get(keys::OTTLA_SELF_HEALING_ENABLE),
            delay: Duration::from_millis(delay_ms.unsigned_abs()),
            dead_brokers_max: count(keys::OTTLA_SELF_HEALING_DEAD_BROKERS_MAX),
            moves_max: count(keys::OTTLA_SELF_HEALING_MOVES_MAX),
            rate: config.get(keys::OTTLA_SELF_HEALING_BYTES_PER_SECOND),
        }
    }
}

impl Healer {
    /// Returns the time at which to call [`Healer::step`] again; [`Monotonic::NEVER`] if automatic
    /// reassignment is disabled and has left no state to clean up.
    pub(crate) fn next_step(&self, image: &Image, config: &ControllerConfig) -> Monotonic {
        let enable = keys::OTTLA_SELF_HEALING_ENABLE;
        let dynamic = [ConfigResource::broker(config.node_id), ConfigResource::default_broker()];
        let value = dynamic
            .iter()
            .find_map(|resource| image.config_value(resource, "ottla.self.healing.enable"));
        let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
        let is_enabled = value.map_or_else(|| config.broker.get(enable), is_true);
        let has_ledger = self.ledger.is_some() || Ledger::exists(image);
        if is_enabled || has_ledger { self.next_step } else { Monotonic::NEVER }
    }

    /// Stores the disk space and replica sizes that a broker's heartbeat reports. If the controller
    /// still needs this data to plan reassignments, the response asks the broker for it.
    pub(crate) fn on_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
    ) {
        if !response.is_fenced {
            self.down_since.remove(&BrokerId(request.broker_id));
            self.reports.on_heartbeat(request, response);
        }
    }

    pub(crate) fn step(
        &mut self,
        image: &Image,
        config: &ControllerConfig,
        now: Monotonic,
        mode: PlanningMode,
    ) -> HealingResult {
        self.mode = mode;
        let settings = Settings::of(image, config);
        let holders: BTreeSet<BrokerId> = image.replica_holders().collect();
        if self.ledger != Ledger::read(image) {
            // The last step's records were not appended, for example to a full disk, so its moves never began.
            self.planned = None;
        }
        let mut step = Step::new(image, config, &holders, self.ledger.take());
        let known = image.brokers().map(|broker| broker.id).chain(holders.iter().copied());
        let down = known.filter(|id| !image.is_alive(*id));
        self.down_since = down.map(|id| (id, *self.down_since.get(&id).unwrap_or(&now))).collect();
        let has_expired = |since: &Monotonic| now.since(*since) >= settings.delay;
        let is_closed = |id| {
            image.broker(id).is_none_or(is_cordoned)
                || self.down_since.get(&id).is_some_and(has_expired)
        };
        let has_move_ended =
            step.settle_moves(|destination| !settings.is_enabled || is_closed(destination));
        if has_move_ended && self.changes.is_empty() {
            self.planned = None;
            self.planning.iter_mut().for_each(|planning| planning.has_move_ended = true);
        }
        let mut result = HealingResult::default();
        if !settings.is_enabled {
            *self = Self::default();
        } else if let Some(goal) = self.goal(&mut step, &holders, settings, now, &mut result) {
            self.pursue(goal, &mut step, settings, now, &mut result);
        } else {
            self.planned = None;
            self.changes = VecDeque::new();
            self.reports = Reports::default();
            self.planning = None;
        }
        let is_busy = step.moves() > 0
            || self.reports.is_collecting()
            || self.planning.is_some()
            || !self.changes.is_empty();
        let idle = (settings.delay / 10).clamp(BUSY_INTERVAL, IDLE_INTERVAL);
        self.next_step = now.plus(if is_busy { BUSY_INTERVAL } else { idle });
        (result.records, self.ledger) = step.finish(settings);
        result
    }

    /// Decides whether the controller should move replicas off dead brokers or onto new brokers.
    /// Dead brokers have priority: no replicas are rebalanced onto new brokers while a broker that
    /// holds replicas is down.
    fn goal(
        &mut self,
        step: &mut Step<'_>,
        holders: &BTreeSet<BrokerId>,
        settings: Settings,
        now: Monotonic,
        result: &mut HealingResult,
    ) -> Option<Goal> {
        let down = self.down_since.iter().filter(|(id, _)| holders.contains(id));
        let down: BTreeMap<i32, Monotonic> = down.map(|(id, since)| (id.0, *since)).collect();
        if down.len() > settings.dead_brokers_max {
            self.last_paused = now;
            let warning = format!(
                "self-healing is paused: brokers {:?} are down, more than \
                 ottla.self.healing.dead.brokers.max={}; restart them, or replace those that are \
                 lost with `ottla cluster drain`",
                Vec::from_iter(down.keys()),
                settings.dead_brokers_max
            );
            self.warn(warning, result);
            return None;
        }
        if !down.is_empty() {
            // Wait until every unavailable broker has been down long enough to count as dead.
            // Otherwise, a reassignment could keep a replica on such a broker and never complete.
            let is_dead =
                |since: &Monotonic| now.since(self.last_paused.max(*since)) >= settings.delay;
            if !down.values().all(is_dead) {
                return None;
            }
            return Some(Goal::Drain(down.into_keys().collect()));
        }
        let open = step.image.brokers().filter(|broker| broker.is_active() && !is_cordoned(broker));
        let new = open.map(|broker| broker.id.0).filter(|id| !step.ledger.filled.contains(id));
        let brokers: BTreeSet<i32> = new.collect();
        if brokers.is_empty() {
            self.warning = None;
            return None;
        }
        // Do not move replicas to new brokers while an operator's reassignments are in progress.
        if step.has_foreign_reassignments() {
            return None;
        }
        Some(Goal::Fill { brokers, moves_max: CHANGES_MAX })
    }

    /// Begins planning for `goal` if there is no current plan. Then starts as many planned
    /// reassignments as `ottla.self.healing.moves.max` allows.
    fn pursue(
        &mut self,
        goal: Goal,
        step: &mut Step<'_>,
        settings: Settings,
        now: Monotonic,
        result: &mut HealingResult,
    ) {
        if let Goal::Drain(dead) = &goal {
            step.redirect_moves(dead);
        }
        self.planning.take_if(|planning| planning.goal != goal);
        let is_current = |(planned, until): &(Goal, Monotonic)| *planned == goal && now < *until;
        let moves_max = step.moves_max(settings);
        if !self.planned.as_ref().is_some_and(is_current) {
            self.changes.clear();
            if step.moves() >= moves_max {
                return;
            }
            self.advance_planning(goal, step, now, result);
        }
        let mut has_skipped = false;
        for _ in 0..CHANGES_MAX {
            let has_slot =
                |change: &mut Change| step.moves() < moves_max || change.adding().next().is_none();
            let Some(change) = self.changes.pop_front_if(has_slot) else { break };
            has_skipped |= !step.start(&change);
            // A used-up plan is normally replaced when a move ends. Do not wait for that if a change was skipped,
            // or if no move is open.
            if self.changes.is_empty() && (has_skipped || step.moves() == 0) {
                self.planned = None;
            }
        }
    }

    /// Advances the planning of reassignments for `goal`, which can take several calls. It first
    /// collects the brokers' disk usage, then starts the planning task, and finally adopts the
    /// plan.
    fn advance_planning(
        &mut self,
        goal: Goal,
        step: &mut Step<'_>,
        now: Monotonic,
        result: &mut HealingResult,
    ) {
        if self.planning.is_none() {
            let Some(reports) = self.reports.collect(&step.image, step.config, now) else { return };
            let (planning, task) = Planning::begin(&goal, step, reports);
            self.planning = Some(planning);
            match self.mode {
                PlanningMode::Deferred => result.planning = Some(task),
                PlanningMode::Inline => task.run(),
            }
        }
        let Some(planning) = self.planning.take_if(|planning| planning.has_ended()) else { return };
        let (was_moving, has_move_ended) = (planning.was_moving, planning.has_move_ended);
        let Some(Planned { plan, filled, partitions }) = planning.finish() else { return };
        self.report_plan(&goal, &plan, was_moving, result);
        step.ledger.filled.extend(filled);
        let lifetime = if !plan.changes.is_empty() {
            PLAN_LIFETIME
        } else if has_move_ended {
            Duration::ZERO
        } else {
            REPLAN_BACKOFF + Duration::from_millis(partitions as u64)
        };
        self.planned = Some((goal, now.plus(lifetime)));
        self.changes = plan.changes.into();
    }

    /// Adds a log message about a new reassignment plan to `result`. Also adds a warning if some
    /// partitions cannot be reassigned. `is_moving` means that the controller's own reassignments
    /// are in progress. The warning then omits partitions that are already being reassigned.
    fn report_plan(
        &mut self,
        goal: &Goal,
        plan: &Plan,
        is_moving: bool,
        result: &mut HealingResult,
    ) {
        let task = match goal {
            Goal::Drain(brokers) => {
                format!("replace the replicas of dead broker(s) {:?}", Vec::from_iter(brokers))
            }
            Goal::Fill { brokers, .. } => {
                format!("fill new broker(s) {:?}", Vec::from_iter(brokers))
            }
            _ => return,
        };
        if !plan.changes.is_empty() {
            let (count, narrowed) =
                (plan.changes.len(), plan.changes.iter().filter(|one| one.loses_rack).count());
            let racks = match narrowed {
                0 => String::new(),
                _ => format!("; {narrowed} of them will span fewer racks"),
            };
            result
                .events
                .push(format!("self-healing reassigns {count} partition(s) to {task}{racks}"));
        }
        let mut stuck = plan
            .blocked
            .iter()
            .filter(|one| !is_moving || one.obstacle != crate::planner::Obstacle::Reassigning);
        if let Some(first) = stuck.next() {
            let warning = format!(
                "self-healing cannot {task} in {} partition(s), such as {}-{}: {}",
                1 + stuck.count(),
                first.topic,
                first.index,
                first.obstacle
            );
            self.warn(warning, result);
        }
    }

    /// Reports a warning unless it repeats the previous one.
    fn warn(&mut self, warning: String, result: &mut HealingResult) {
        if self.warning.as_ref() != Some(&warning) {
            self.warning = Some(warning.clone());
            result.warning = Some(warning);
        }
    }
}
