//! Rack-aware placement of new replicas; the counterpart of Kafka's `StripedReplicaPlacer`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

use crate::image::{BrokerRegistration, Image};
use crate::random::Random;

/// The directory id of a replica whose broker has not yet reported its log directory (KIP-858).
pub const UNASSIGNED_DIRECTORY: Uuid = Uuid::ONE;
/// The placeholder directory id of a replica that was created before log directories had ids.
pub const MIGRATING_DIRECTORY: Uuid = Uuid::ZERO;
/// Directory ids below this number are reserved.
pub const RESERVED_DIRECTORIES: u128 = 100;

/// The reason why the controller cannot assign new replicas to brokers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The replication factor exceeds the number of usable brokers.
    #[error(
        "replication factor {wanted} is greater than the number of registered brokers \
         ({registered})"
    )]
    TooFewBrokers {
        /// The replication factor.
        wanted: usize,
        /// The number of registered brokers that are not cordoned, including fenced ones.
        registered: usize,
    },
    /// Every broker is fenced, cordoned or shutting down, so the new partitions would have no
    /// leader.
    #[error("all {0} brokers are fenced or cordoned; at least one must be available")]
    AllFenced(usize),
    /// No broker is registered.
    #[error("no broker is registered")]
    NoBrokers,
}

/// The active and the fenced brokers of one rack. Both lists start at a random broker, so that
/// different topics get different placements.
#[derive(Debug)]
struct Rack {
    active: Vec<BrokerId>,
    fenced: Vec<BrokerId>,
}

/// Assigns `replicas` brokers to each of `partitions` partitions, striped over the racks. The first
/// replica is on an active broker. Fenced brokers are used only if the active ones are too few or
/// would leave the racks uneven. The starting rack and brokers are random, so that different topics
/// start on different brokers.
///
/// # Errors
///
/// Fails if there are fewer brokers than replicas, or if no broker is active.
pub fn place(
    image: &Image,
    random: &mut dyn Random,
    partitions: usize,
    replicas: usize,
) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    let usable: Vec<_> = image.brokers().filter(|broker| !is_cordoned(broker)).collect();
    let active = usable.iter().filter(|broker| broker.is_active()).count();
    match (usable.len(), active) {
        (0, _) => return Err(PlacementError::NoBrokers),
        (registered, _) if registered < replicas => {
            return Err(PlacementError::TooFewBrokers { wanted: replicas, registered });
        }
        (registered, 0) => return Err(PlacementError::AllFenced(registered)),
        _ => {}
    }
    let mut racks = racks(&usable, random);
    let start = random.below(racks.len());
    racks.rotate_left(start);
    Ok((0..partitions).map(|partition| place_partition(&racks, partition, replicas)).collect())
}

/// Returns the log directory for a new replica on `broker`. If the broker has exactly one
/// uncordoned directory, that directory is used. Otherwise, the replica stays unassigned until the
/// broker reports which directory it chose (KIP-858).
#[must_use]
pub fn default_directory(broker: Option<&BrokerRegistration>) -> Uuid {
    let Some(broker) = broker else { return UNASSIGNED_DIRECTORY };
    let cordoned = broker.cordoned_dirs.as_deref().unwrap_or_default();
    let mut open = broker.log_dirs.iter().filter(|dir| !cordoned.contains(dir));
    match (open.next(), open.next()) {
        (Some(only), None) => *only,
        _ => UNASSIGNED_DIRECTORY,
    }
}

/// Whether all of a broker's log directories are cordoned (KIP-1066).
pub(crate) fn is_cordoned(broker: &BrokerRegistration) -> bool {
    let cordoned = broker.cordoned_dirs.as_deref().unwrap_or_default();
    !broker.log_dirs.is_empty() && broker.log_dirs.iter().all(|dir| cordoned.contains(dir))
}

fn racks(brokers: &[&BrokerRegistration], random: &mut dyn Random) -> Vec<Rack> {
    let mut by_rack: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
    for broker in brokers {
        let empty = || Rack { active: Vec::new(), fenced: Vec::new() };
        let rack = by_rack.entry(broker.rack.as_deref()).or_insert_with(empty);
        let list = if broker.is_active() { &mut rack.active } else { &mut rack.fenced };
        list.push(broker.id);
    }
    let mut racks: Vec<Rack> = by_rack.into_values().collect();
    for list in racks.iter_mut().flat_map(|rack| [&mut rack.active, &mut rack.fenced]) {
        let start = random.below(list.len());
        list.rotate_left(start);
    }
    racks
}

/// Chooses the replicas of one partition. Successive partitions take their leaders from the racks
/// in round-robin order, and their followers from the racks after the leader's. Within a rack, the
/// brokers take turns as leader. Once all of them have had a turn, the choice of followers shifts,
/// so that a leader does not always get the same followers.
fn place_partition(racks: &[Rack], partition: usize, replicas: usize) -> Vec<BrokerId> {
    let leaders: Vec<&Rack> = racks.iter().filter(|rack| !rack.active.is_empty()).collect();
    let Some(lead_rack) = pick(&leaders, partition) else { return Vec::new() };
    let round = partition / leaders.len().max(1);
    let mut chosen: Vec<BrokerId> = Vec::with_capacity(replicas);
    chosen.extend(pick(&lead_rack.active, round));
    let first = racks.iter().position(|rack| std::ptr::eq(rack, *lead_rack)).unwrap_or(0);
    // Vary the first follower's rack, so that a broker's leaderships fail over to all other racks.
    let skipped = (round / lead_rack.active.len().max(1)) % racks.len().saturating_sub(1).max(1);
    while chosen.len() < replicas {
        let candidates = (1..=racks.len()).filter_map(|step| {
            let rack = pick(racks, first + skipped + chosen.len() - 1 + step)?;
            Some((rack, next_in(rack, &chosen, round)?))
        });
        // Prefer the rack with the fewest replicas of this partition, even if that means choosing a
        // fenced broker. Fencing is temporary, but the replica assignment is permanent.
        let best = candidates.min_by_key(|(rack, id)| {
            let used =
                chosen.iter().filter(|id| rack.active.contains(id) || rack.fenced.contains(id));
            (used.count(), rack.fenced.contains(id))
        });
        let Some((_, id)) = best else { break };
        chosen.push(id);
    }
    chosen
}

fn next_in(rack: &Rack, chosen: &[BrokerId], round: usize) -> Option<BrokerId> {
    let taken: BTreeSet<BrokerId> = chosen.iter().copied().collect();
    let from = |list: &[BrokerId]| {
        let shift = round + round / list.len().max(1) + chosen.len();
        (0..list.len())
            .filter_map(|at| pick(list, at + shift))
            .copied()
            .find(|id| !taken.contains(id))
    };
    from(&rack.active).or_else(|| from(&rack.fenced))
}

fn pick<T>(list: &[T], index: usize) -> Option<&T> {
    list.get(index.checked_rem(list.len())?)
}
