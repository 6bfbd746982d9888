//! Where partitions stand, and when a record was written.

use ottla_broker::Broker;
use ottla_protocol::ids::Offset;
use serde::{Deserialize, Serialize};

/// An offset in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// How a partition stands, as its leader knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Standing {
    /// Its first offset.
    pub(crate) start: i64,
    /// Up to where consumers read.
    pub(crate) end: i64,
    /// Up to where those read that leave out open transactions.
    pub(crate) stable: i64,
    /// Bytes of its log.
    pub(crate) bytes: u64,
    /// When the record at the offset was written, in milliseconds since 1970. `None` at the end, and where the
    /// disk would have to be waited for.
    pub(crate) written: Option<i64>,
}

/// Looks at each place. `None` for partitions that are not led here.
pub(crate) fn look(broker: &Broker, places: &[Place]) -> Vec<Option<Standing>> {
    places.iter().map(|place| one(broker, place)).collect()
}

fn one(broker: &Broker, place: &Place) -> Option<Standing> {
    let id = broker.image().topic(&place.topic)?.id;
    let partition = broker.partitions.get(id, place.partition)?;
    let look = partition.with_log(None, |log, offsets| {
        let at = Offset(place.offset.max(offsets.log_start.0));
        let is_behind = place.offset >= 0 && at < offsets.high_watermark;
        let written = is_behind.then(|| log.cached_reader().written_at(at).ok().flatten());
        Standing {
            start: offsets.log_start.0,
            end: offsets.high_watermark.0,
            stable: offsets.last_stable.0,
            bytes: log.size_bytes(),
            written: written.flatten().map(|time| time.0).filter(|time| *time >= 0),
        }
    });
    look.ok()
}
