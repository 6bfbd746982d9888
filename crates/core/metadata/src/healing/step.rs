//! Builds the metadata records for the controller's automatic partition reassignments. The records
//! start or cancel reassignments, set replication throttles (KIP-73), and store which of these the
//! controller owns.
//!
//! The controller sets only follower throttles. It never changes or removes a throttle rate or a
//! throttled-replicas entry that an operator has set.

use std::collections::BTreeSet;

use crate::planner::Change;
use ottla_protocol::ids::{BrokerId, PartitionIndex};

use super::Settings;
use super::ledger::{Ledger, Move};
use crate::commands::reassign;
use crate::controller::ControllerConfig;
use crate::image::convert::raw_ids;
use crate::image::{ConfigResource, Image};
use crate::placement::is_cordoned;
use crate::record::VersionedRecord;

const RATE: &str = "follower.replication.throttled.rate";
const THROTTLED_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The limit on all moves, which keeps the ledger within the size of a config value.
const LEDGER_MOVES_MAX: usize = 400;
/// Automatic reassignments never change a partition's replication factor.
const FACTOR_MAY_CHANGE: bool = false;

pub(super) struct Step<'a> {
    /// A working copy of the metadata image. Reassignment and topic throttle records are applied to
    /// it as they are built, so that later decisions see them.
    pub(super) image: Image,
    pub(super) config: &'a ControllerConfig,
    pub(super) ledger: Ledger,
    stored: Option<Ledger>,
    records: Vec<VersionedRecord>,
}

impl<'a> Step<'a> {
    /// Begins one run of the controller's automatic reassignment task, and loads the task's stored
    /// state. If a client has deleted that state, the in-memory copy `previous` is used.
    ///
    /// `holders` lists the brokers that hold replicas. On the very first run, all other brokers
    /// count as new, and will receive replicas.
    pub(super) fn new(
        image: &Image,
        config: &'a ControllerConfig,
        holders: &BTreeSet<BrokerId>,
        previous: Option<Ledger>,
    ) -> Self {
        let stored = Ledger::read(image);
        let first =
            || Ledger { filled: holders.iter().map(|id| id.0).collect(), ..Ledger::default() };
        let mut ledger = stored.clone().or(previous).unwrap_or_else(first);
        // If a broker without replicas is unregistered or cordoned, treat it as a new broker. The
        // controller then moves replicas to it once it registers again or is uncordoned.
        ledger.filled.retain(|id| {
            let is_open = image.broker(BrokerId(*id)).is_some_and(|broker| !is_cordoned(broker));
            is_open || holders.contains(&BrokerId(*id))
        });
        Self { image: image.clone(), config, ledger, stored, records: Vec::new() }
    }

    /// Returns the number of replicas that the controller's automatic reassignments are currently
    /// adding.
    pub(super) fn moves(&self) -> usize {
        self.ledger.moves.len()
    }

    /// Returns how many moves may be open. The move of a partition without a leader copies nothing and
    /// may never end, so it takes no slot.
    pub(super) fn moves_max(&self, settings: Settings) -> usize {
        let moving = self
            .ledger
            .moves
            .iter()
            .filter_map(|own_move| self.image.partition(own_move.topic, own_move.partition));
        let copying = moving.filter(|state| state.leader().is_some()).count();
        (settings.moves_max + self.moves() - copying).min(LEDGER_MOVES_MAX)
    }

    /// Whether any ongoing reassignment was requested by a client, rather than started
    /// automatically by the controller.
    pub(super) fn has_foreign_reassignments(&self) -> bool {
        let own: BTreeSet<_> =
            self.ledger.moves.iter().map(|own_move| (own_move.topic, own_move.partition)).collect();
        self.image.reassigning_partitions().any(|id| !own.contains(&(id.topic, id.index)))
    }

    /// Cleans up the reassignments that the controller started automatically. Cancels a
    /// reassignment if `is_abandoned` returns true for the new replica's broker, or if the new
    /// replica's log directory is offline. Removes the throttles of all completed or canceled
    /// reassignments, and returns whether there were any.
    pub(super) fn settle_moves(&mut self, is_abandoned: impl Fn(BrokerId) -> bool) -> bool {
        let before = self.moves();
        for own_move in std::mem::take(&mut self.ledger.moves) {
            let state = self.image.partition(own_move.topic, own_move.partition);
            let state = state.filter(|state| state.adding.contains(&own_move.destination));
            let must_cancel = state.is_some_and(|state| {
                is_abandoned(own_move.destination)
                    || self.image.has_lost(state, own_move.destination)
            });
            let has_ended = state.is_none() || (must_cancel && self.cancel(own_move));
            if !has_ended {
                // Set the throttle again, in case a client has replaced the topic's configuration.
                let owns_throttle = self.set_throttled(own_move, true) || own_move.owns_throttle;
                self.ledger.moves.push(Move { owns_throttle, ..own_move });
            } else if own_move.owns_throttle {
                self.set_throttled(own_move, false);
            }
        }
        self.moves() < before
    }

    /// Changes the target assignment of each automatic reassignment that is stuck because the
    /// target assignment includes a `dead` broker. Once the added replicas are in sync, an in-sync
    /// replica that was going to be removed takes the place of the dead broker's replica.
    ///
    /// Otherwise, the target assignment would never reach min ISR. The reassignment would then
    /// count against the limit on concurrent reassignments forever.
    pub(super) fn redirect_moves(&mut self, dead: &BTreeSet<i32>) {
        for own_move in self.ledger.moves.clone() {
            let Some(topic) = self.image.topic_by_id(own_move.topic) else { continue };
            let Some(state) = topic.partition(own_move.partition) else { continue };
            let has_copied = state.adding.iter().all(|id| state.isr.contains(id));
            if !has_copied {
                continue;
            }
            let mut target = raw_ids(&state.replicas);
            target.retain(|id| !state.removing.contains(&BrokerId(*id)));
            let Some(lost) = target.iter().copied().find(|id| dead.contains(id)) else { continue };
            let Some(source) = state.removing.iter().find(|id| state.isr.contains(id)) else {
                continue;
            };
            target.retain(|id| *id != lost);
            target.push(source.0);
            let redirected = reassign(
                &self.image,
                self.config,
                topic,
                own_move.partition,
                Some(&target),
                FACTOR_MAY_CHANGE,
            );
            if let Ok(record) = redirected {
                self.ledger.filled.remove(&lost);
                self.push(record);
            }
        }
    }

    /// Starts a planned reassignment, and returns whether it was started. The reassignment is
    /// skipped if the partition has changed since planning, or if a destination broker is no longer
    /// active.
    pub(super) fn start(&mut self, change: &Change) -> bool {
        let index = PartitionIndex(change.index);
        let Some(topic) = self.image.topic(&change.topic) else { return false };
        let is_unchanged = topic.partition(index).is_some_and(|state| {
            raw_ids(&state.replicas) == change.from
                && !state.is_reassigning()
                && state.leader().is_some()
        });
        let is_active =
            |id| self.image.broker(BrokerId(id)).is_some_and(|broker| broker.is_active());
        if !is_unchanged || !change.adding().all(is_active) {
            return false;
        }
        let topic_id = topic.id;
        let Ok(record) =
            reassign(&self.image, self.config, topic, index, Some(&change.to), FACTOR_MAY_CHANGE)
        else {
            return false;
        };
        // Write the throttle before the reassignment, so that the new replica never fetches
        // unthrottled.
        for destination in change.adding().map(BrokerId) {
            let own_move =
                Move { topic: topic_id, partition: index, destination, owns_throttle: false };
            let owns_throttle = self.set_throttled(own_move, true);
            self.ledger.moves.push(Move { owns_throttle, ..own_move });
        }
        // If a replica is moved off a broker that is down, treat that broker as new, so that it
        // receives replicas again when it returns.
        for id in change.removing().filter(|id| !self.image.is_alive(BrokerId(*id))) {
            self.ledger.filled.remove(&id);
        }
        self.push(record);
        true
    }

    /// Ends one run of the controller's automatic reassignment task. Updates the brokers' throttle
    /// rates and the task's stored state. Returns all records that the run produced, and the new
    /// state.
    pub(super) fn finish(mut self, settings: Settings) -> (Vec<VersionedRecord>, Option<Ledger>) {
        let moved = std::mem::take(&mut self.records);
        let destinations: BTreeSet<_> =
            self.ledger.moves.iter().map(|own_move| own_move.destination).collect();
        let owned = std::mem::take(&mut self.ledger.rates);
        for id in destinations.iter().chain(owned.keys()).copied().collect::<BTreeSet<_>>() {
            let resource = ConfigResource::broker(id);
            let current = self.image.config_value(&resource, RATE).map(str::to_owned);
            let is_own = current.is_some() && current == owned.get(&id).map(i64::to_string);
            let has_default =
                self.image.config_value(&ConfigResource::default_broker(), RATE).is_some();
            let is_set_by_others = !is_own && (current.is_some() || has_default);
            if is_set_by_others {
                // An operator or a tool has set the throttle rate, so leave it unchanged. Still
                // remember the rate that the controller had set. A tool such as `ottla cluster
                // drain` restores that rate when it finishes, and the controller must then
                // recognize the rate as its own.
                if current.is_some()
                    && let Some(&overridden) = owned.get(&id)
                {
                    self.ledger.rates.insert(id, overridden);
                }
                continue;
            }
            let wanted = if destinations.contains(&id) {
                self.ledger.rates.insert(id, settings.rate);
                Some(settings.rate.to_string())
            } else {
                None
            };
            if wanted != current {
                self.records.push(resource.config_record(RATE, wanted.as_deref()));
            }
        }
        self.records.extend(moved);
        let keeps_ledger = settings.is_enabled || self.moves() > 0;
        let ledger = if keeps_ledger { Some(self.ledger) } else { None };
        if ledger != self.stored {
            self.records.push(Ledger::record(ledger.as_ref()));
        }
        (self.records, ledger)
    }

    /// Cancels a reassignment, and returns whether that succeeded. Canceling fails if none of the
    /// original replicas is in the ISR.
    fn cancel(&mut self, own_move: Move) -> bool {
        let Some(topic) = self.image.topic_by_id(own_move.topic) else { return true };
        let canceled =
            reassign(&self.image, self.config, topic, own_move.partition, None, FACTOR_MAY_CHANGE);
        let Ok(record) = canceled else { return false };
        self.push(record);
        true
    }

    /// Adds the new replica to its topic's `follower.replication.throttled.replicas`, or removes it
    /// if `is_throttled` is false. Returns whether the config changed.
    fn set_throttled(&mut self, own_move: Move, is_throttled: bool) -> bool {
        let Some(topic) = self.image.topic_by_id(own_move.topic) else { return false };
        let resource = ConfigResource::topic(&topic.name);
        let list = self.image.config_value(&resource, THROTTLED_REPLICAS).unwrap_or_default();
        let mut entries: Vec<&str> =
            list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect();
        let entry = format!("{}:{}", own_move.partition.0, own_move.destination);
        let throttles_all = entries.contains(&"*");
        let is_listed = entries.contains(&entry.as_str());
        if throttles_all || is_listed == is_throttled {
            return false;
        }
        entries.retain(|other| *other != entry);
        if is_throttled {
            entries.push(entry.as_str());
        }
        let value = (!entries.is_empty()).then(|| entries.join(","));
        let record = resource.config_record(THROTTLED_REPLICAS, value.as_deref());
        // An operator's entries can make the throttled-replicas list too long for a ConfigRecord.
        // In that case, the new replica catches up without a throttle.
        let fits = record.is_encodable();
        if fits {
            self.push(Some(record));
        }
        fits
    }

    /// Applies `record` to the working image and adds it to the step's records. A record that fails
    /// to apply is dropped.
    fn push(&mut self, record: Option<VersionedRecord>) {
        let Some(record) = record else { return };
        if self.image.replay(&record.record).is_ok() {
            self.records.push(record);
        }
    }
}
