//! The console's memory budget.
//!
//! A request reserves space for its body, then a slot for its handler, then space for its response. It keeps the
//! slot until the response has space, so a full budget delays new work instead of closing connections. The fixed
//! order rules out deadlocks. Principals take turns at the slots and at the space for bodies.

use std::sync::Arc;

use bytes::Bytes;
use ottla_local::{FairPermit, FairSemaphore};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A body or response up to this size needs no reservation: the listener's connection limit bounds those.
pub(crate) const SMALL_BYTES: usize = 64 << 10;
/// The space for the bodies of one principal, and the further space for those of others.
const BODIES_BYTES: usize = 16 << 20;
const SPARE_BODY_BYTES: usize = 2 << 20;
/// Less than the 64 MiB of unread responses at which the admin listener closes connections.
const RESPONSES_BYTES: usize = 48 << 20;
/// The size at which a response with records ends.
pub(crate) const PAGE_BYTES_MAX: usize = 4 << 20;
/// The size limit of one record as JSON, for each slot of [`Queue::Heavy`].
const ROW_BYTES_PER_SLOT: usize = 16 << 20;
const LIGHT_REQUESTS_MAX: usize = 8;
const SPARE_LIGHT_REQUESTS: usize = 2;

/// The kinds of requests. Each has its own slots, so that it cannot delay the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Queue {
    /// Password checks are serial.
    Login,
    Light,
    /// Requests that read records or have a large body.
    Heavy,
}

/// A part of the budget, which is returned when dropped. `None` reserves nothing.
pub(crate) type Reservation = Option<FairPermit>;

pub(crate) struct Budget {
    bodies: FairSemaphore,
    logins: FairSemaphore,
    light: FairSemaphore,
    heavy: FairSemaphore,
    responses: Arc<Semaphore>,
    /// The size limit of one record in a response.
    pub(crate) row_bytes_max: usize,
}

impl Budget {
    /// `heavy_slots` is the number of expensive requests that one principal may run at a time. The node's memory allows
    /// `spare_slots` more.
    pub(crate) fn new(heavy_slots: usize, spare_slots: usize) -> Self {
        Self {
            bodies: FairSemaphore::new(BODIES_BYTES, SPARE_BODY_BYTES),
            logins: FairSemaphore::new(1, 0),
            light: FairSemaphore::new(LIGHT_REQUESTS_MAX, SPARE_LIGHT_REQUESTS),
            heavy: FairSemaphore::new(heavy_slots, spare_slots),
            responses: Arc::new(Semaphore::new(RESPONSES_BYTES)),
            row_bytes_max: (heavy_slots * ROW_BYTES_PER_SLOT).min(RESPONSES_BYTES),
        }
    }

    pub(crate) async fn reserve_body(&self, principal: &str, bytes: usize) -> Reservation {
        if bytes <= SMALL_BYTES { None } else { self.bodies.acquire(principal, bytes).await }
    }

    pub(crate) async fn reserve_slot(&self, principal: &str, queue: Queue) -> Reservation {
        let slots = match queue {
            Queue::Login => &self.logins,
            Queue::Light => &self.light,
            Queue::Heavy => &self.heavy,
        };
        slots.acquire(principal, 1).await
    }

    /// Waits for space for a response. The result holds that space until it is written or its connection closes.
    pub(crate) async fn reserve_response(&self, body: String) -> Bytes {
        let _reservation = reserve(&self.responses, body.len().min(RESPONSES_BYTES)).await;
        Bytes::from_owner(ReservedBody { body, _reservation })
    }

    /// The size for the next response with records. It shrinks while slow clients hold the budget, so that other
    /// searches need not wait for them.
    pub(crate) fn page_bytes(&self) -> usize {
        (self.responses.available_permits() / 8).clamp(SMALL_BYTES / 2, PAGE_BYTES_MAX)
    }
}

struct ReservedBody {
    body: String,
    _reservation: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        self.body.as_bytes()
    }
}

async fn reserve(pool: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    if bytes <= SMALL_BYTES {
        return None;
    }
    Arc::clone(pool).acquire_many_owned(u32::try_from(bytes).ok()?).await.ok()
}
