//! Self-healing: the active controller re-replicates the partitions of a dead broker and fills new brokers.
//!
//! Each step releases the throttles of completed moves and starts the next moves of a plan. What must survive a
//! failover is in the [`Ledger`], which changes in the same batch as the reassignments and their throttles. A new
//! controller measures downtimes from its activation and plans again.

mod ledger;
mod planning;
mod reports;
mod step;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ottla_config::keys;
use ottla_planner::{Change, Goal, Plan};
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

/// The interval between steps while there is work, and the longest interval otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// A plan is dropped at this age, because its sizes and disk space are out of date.
const PLAN_LIFETIME: Duration = Duration::from_secs(300);
/// The pause after a plan without changes, unless the goal changes or a move ends. It grows by a millisecond per
/// partition, so that planning takes a small share of one core.
const REPLAN_BACKOFF: Duration = Duration::from_secs(15);
/// The most moves in a plan that fills brokers, and the most reassignments that one step submits.
const CHANGES_MAX: usize = 1000;

/// The result of one self-healing step.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct HealingStep {
    /// The records to append, atomically.
    pub records: Vec<VersionedRecord>,
    /// Log messages about the plans that the step began.
    pub events: Vec<String>,
    /// Why self-healing cannot proceed, if that has changed since the last step.
    pub warning: Option<String>,
    /// A plan to compute without the controller's lock.
    pub planning: Option<PlanningTask>,
}

/// Whether a self-healing step computes its plan itself or leaves that to the caller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum PlanningMode {
    /// The caller runs [`HealingStep::planning`] on another thread.
    #[default]
    Deferred,
    /// The step computes the plan before it returns.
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

/// The state of self-healing that only the active controller has.
#[derive(Debug, Default)]
pub(crate) struct Healer {
    next_step: Monotonic,
    /// When this controller first saw each broker fenced or unregistered.
    down_since: BTreeMap<BrokerId, Monotonic>,
    /// When too many brokers were last down. The delay starts again then, because the rest may be about to return.
    last_paused: Monotonic,
    /// The goal of `changes`, and when to plan for it again at the latest.
    planned: Option<(Goal, Monotonic)>,
    changes: VecDeque<Change>,
    reports: Reports,
    planning: Option<Planning>,
    mode: PlanningMode,
    /// The ledger after the last step, kept as a fallback in case a client deletes the stored
    /// ledger.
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
    /// When [`Healer::step`] is due; never, if self-healing is off and has nothing to clean up.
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

    /// Takes the storage report of a heartbeat, and requests one in the response if a plan waits for it.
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
    ) -> HealingStep {
        self.mode = mode;
        let settings = Settings::of(image, config);
        let holders: BTreeSet<BrokerId> = image.replica_holders().collect();
        let mut step = Step::new(image, config, &holders, self.ledger.take());
        let known = image.brokers().map(|broker| broker.id).chain(holders.iter().copied());
        let down = known.filter(|id| !image.is_alive(*id));
        self.down_since = down.map(|id| (id, *self.down_since.get(&id).unwrap_or(&now))).collect();
        let has_expired = |since: &Monotonic| now.since(*since) >= settings.delay;
        let is_closed = |id| {
            image.broker(id).is_none_or(is_cordoned)
                || self.down_since.get(&id).is_some_and(has_expired)
        };
        if step.settle_moves(|destination| !settings.is_enabled || is_closed(destination))
            && self.changes.is_empty()
        {
            self.planned = None;
            self.planning.iter_mut().for_each(|planning| planning.has_move_ended = true);
        }
        let mut result = HealingStep::default();
        if !settings.is_enabled {
            *self = Self::default();
        } else if let Some(goal) = self.goal(&mut step, &holders, settings, now, &mut result) {
            self.pursue(goal, &mut step, settings, now, &mut result);
        } else {
            (self.planned, self.changes, self.reports, self.planning) = Default::default();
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

    /// Chooses what to work on: dead brokers first, and new ones only while no broker is down.
    fn goal(
        &mut self,
        step: &mut Step<'_>,
        holders: &BTreeSet<BrokerId>,
        settings: Settings,
        now: Monotonic,
        result: &mut HealingStep,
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
            // Wait for every broker that is down: a reassignment that keeps a replica there may never complete.
            let is_dead =
                |since: &Monotonic| now.since(self.last_paused.max(*since)) >= settings.delay;
            return down.values().all(is_dead).then(|| Goal::Drain(down.into_keys().collect()));
        }
        let open = step.image.brokers().filter(|broker| broker.is_active() && !is_cordoned(broker));
        let new = open.map(|broker| broker.id.0).filter(|id| !step.ledger.filled.contains(id));
        let brokers: BTreeSet<i32> = new.collect();
        if brokers.is_empty() {
            self.warning = None;
        }
        // Do not fill new brokers while an operator's reassignments are in progress.
        let goal = (!brokers.is_empty()).then_some(Goal::Fill { brokers, moves_max: CHANGES_MAX });
        goal.filter(|_| !step.has_foreign_reassignments())
    }

    /// Plans for `goal` if no usable plan exists, and starts as many changes as the limit allows.
    fn pursue(
        &mut self,
        goal: Goal,
        step: &mut Step<'_>,
        settings: Settings,
        now: Monotonic,
        result: &mut HealingStep,
    ) {
        if let Goal::Drain(dead) = &goal {
            step.redirect_moves(dead);
        }
        self.planning.take_if(|planning| planning.goal != goal);
        let is_current = |(planned, until): &(Goal, Monotonic)| *planned == goal && now < *until;
        if !self.planned.as_ref().is_some_and(is_current) {
            self.changes.clear();
            if step.moves() >= settings.moves_max {
                return;
            }
            self.advance_planning(goal, step, now, result);
        }
        let mut has_skipped = false;
        for _ in 0..CHANGES_MAX {
            let has_slot = |change: &mut Change| {
                step.moves() < settings.moves_max || change.adding().next().is_none()
            };
            let Some(change) = self.changes.pop_front_if(has_slot) else { break };
            has_skipped |= !step.start(&change);
            if self.changes.is_empty() && (has_skipped || step.moves() == 0) {
                self.planned = None;
            }
        }
    }

    /// Collects storage reports, begins a plan for `goal` with them, and adopts the plan once it is computed.
    fn advance_planning(
        &mut self,
        goal: Goal,
        step: &mut Step<'_>,
        now: Monotonic,
        result: &mut HealingStep,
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
        let lifetime = match plan.changes.is_empty() {
            true if has_move_ended => Duration::ZERO,
            true => REPLAN_BACKOFF + Duration::from_millis(partitions as u64),
            false => PLAN_LIFETIME,
        };
        self.planned = Some((goal, now.plus(lifetime)));
        self.changes = plan.changes.into();
    }

    /// Reports a new plan, and warns about partitions that it cannot move. While `is_moving`,
    /// ongoing reassignments cause no warning, because self-healing may have started them.
    fn report_plan(&mut self, goal: &Goal, plan: &Plan, is_moving: bool, result: &mut HealingStep) {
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
            .filter(|one| !is_moving || one.obstacle != ottla_planner::Obstacle::Reassigning);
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
    fn warn(&mut self, warning: String, result: &mut HealingStep) {
        if self.warning.as_ref() != Some(&warning) {
            self.warning = Some(warning.clone());
            result.warning = Some(warning);
        }
    }
}
