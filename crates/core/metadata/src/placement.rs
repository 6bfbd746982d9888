//! Rack-aware placement of new replicas; the counterpart of Kafka's `StripedReplicaPlacer`.

use std::collections::BTreeMap;

use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

use crate::image::{BrokerRegistration, Image};
use crate::random::Random;

/// The directory id of a replica whose broker has not yet reported its log directory (KIP-858).
pub const UNASSIGNED_DIRECTORY: Uuid = Uuid::ONE;
/// The placeholder directory id of a replica that was created before log directories had ids.
pub const MIGRATING_DIRECTORY: Uuid = Uuid::ZERO;
/// Directory ids below this number are reserved.
pub(crate) const RESERVED_DIRECTORIES: u128 = 100;

/// The reason why the controller cannot assign new replicas to brokers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The replication factor exceeds the number of usable brokers.
    #[error(
        "replication factor {wanted} is greater than the number of registered brokers \
         ({registered}), not counting cordoned ones"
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
    /// No broker is registered, or every registered broker is cordoned.
    #[error("no broker is registered, or all brokers are cordoned")]
    NoBrokers,
}

/// The active and the fenced brokers of one rack. Both lists are in random order, so that
/// different topics get different placements.
#[derive(Debug)]
struct Rack {
    active: Vec<BrokerId>,
    fenced: Vec<BrokerId>,
}

/// Assigns `replicas` brokers to each of `partitions` partitions, striped over the racks. The first
/// replica is on an active broker. Fenced brokers are used only if the active ones are too few or
/// would leave the racks uneven. The racks and their brokers are in random order, so that even topics
/// with one partition spread a broker's leaderships over all others when it fails.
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
    let registered = usable.len();
    if registered == 0 {
        return Err(PlacementError::NoBrokers);
    }
    if registered < replicas {
        return Err(PlacementError::TooFewBrokers { wanted: replicas, registered });
    }
    if !usable.iter().any(|broker| broker.is_active()) {
        return Err(PlacementError::AllFenced(registered));
    }
    let mut racks = racks(&usable, random);
    shuffle(&mut racks, random);
    let leaders: Vec<_> =
        (0..partitions).filter_map(|partition| leader_of(&racks, partition)).collect();
    let mut counts = Counts::default();
    leaders.iter().for_each(|leader| counts.add(&[], leader.id));
    Ok(leaders.iter().map(|leader| add_followers(&racks, leader, replicas, &mut counts)).collect())
}

/// Returns the log directory for a new replica on `broker`. If the broker has exactly one
/// uncordoned directory, that directory is used. Otherwise, the replica stays unassigned until the
/// broker reports which directory it chose (KIP-858).
#[must_use]
pub(crate) fn default_directory(broker: Option<&BrokerRegistration>) -> Uuid {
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
        shuffle(list, random);
    }
    racks
}

/// The leader of a new partition.
struct Leader {
    id: BrokerId,
    /// The position of its rack.
    rack: usize,
    /// The number of earlier partitions that it leads.
    turn: usize,
}

/// The replicas that have been placed so far.
#[derive(Default)]
struct Counts {
    replicas: BTreeMap<BrokerId, usize>,
    /// By leader and first follower. The first follower becomes the leader when the leader fails.
    successors: BTreeMap<(BrokerId, BrokerId), usize>,
}

impl Counts {
    /// Counts a replica on `id`, which follows the partition's replicas `chosen`.
    fn add(&mut self, chosen: &[BrokerId], id: BrokerId) {
        *self.replicas.entry(id).or_default() += 1;
        if let [leader] = chosen {
            *self.successors.entry((*leader, id)).or_default() += 1;
        }
    }

    /// Returns the rack's broker with the fewest replicas that is not `chosen` yet. For a first follower, the
    /// replicas with which the broker already succeeds this leader count twice.
    fn next_in(&self, rack: &Rack, chosen: &[BrokerId]) -> Option<BrokerId> {
        let load = |id: &BrokerId| {
            let replicas = self.replicas.get(id).unwrap_or(&0);
            let succeeds =
                if let [leader] = chosen { self.successors.get(&(*leader, *id)) } else { None };
            (replicas + succeeds.unwrap_or(&0), replicas)
        };
        let from = |list: &[BrokerId]| {
            // Start behind the previous replica, so that the brokers of one rack form stripes.
            let start = list.iter().position(|id| Some(id) == chosen.last()).unwrap_or(0);
            let rotated = list.iter().cycle().skip(start).take(list.len()).copied();
            rotated.filter(|id| !chosen.contains(id)).min_by_key(load)
        };
        from(&rack.active).or_else(|| from(&rack.fenced))
    }
}

/// Successive partitions take their leaders from the racks in round-robin order. Within a rack, the
/// active brokers take turns.
fn leader_of(racks: &[Rack], partition: usize) -> Option<Leader> {
    let leading: Vec<_> =
        racks.iter().enumerate().filter(|(_, rack)| !rack.active.is_empty()).collect();
    let &(rack, Rack { active, .. }) = pick(&leading, partition)?;
    let round = partition / leading.len();
    Some(Leader { id: *pick(active, round)?, rack, turn: round / active.len() })
}

/// Returns the replicas of one partition. The followers come from the racks after the leader's.
fn add_followers(
    racks: &[Rack],
    leader: &Leader,
    replicas: usize,
    counts: &mut Counts,
) -> Vec<BrokerId> {
    let mut chosen = vec![leader.id];
    // Vary the first follower's rack, so that a broker's leaderships fail over to all other racks.
    let skipped = leader.turn % racks.len().saturating_sub(1).max(1);
    while chosen.len() < replicas {
        let candidates = (1..=racks.len()).filter_map(|step| {
            let rack = pick(racks, leader.rack + skipped + chosen.len() - 1 + step)?;
            Some((rack, counts.next_in(rack, &chosen)?))
        });
        // Prefer the rack with the fewest replicas of this partition, even if that means choosing a
        // fenced broker. Fencing is temporary, but the replica assignment is permanent.
        let best = candidates.min_by_key(|(rack, id)| {
            let used =
                chosen.iter().filter(|id| rack.active.contains(id) || rack.fenced.contains(id));
            (used.count(), rack.fenced.contains(id))
        });
        let Some((_, id)) = best else { break };
        counts.add(&chosen, id);
        chosen.push(id);
    }
    chosen
}

fn shuffle<T>(list: &mut [T], random: &mut dyn Random) {
    for last in (1..list.len()).rev() {
        list.swap(last, random.below(last + 1));
    }
}

fn pick<T>(list: &[T], index: usize) -> Option<&T> {
    list.get(index.checked_rem(list.len())?)
}
