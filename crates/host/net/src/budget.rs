//! A bound on the memory of received frames (`queued.max.request.bytes`).

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes that the frames of one or several listeners may hold together. A frame takes a share
/// before it is read and more as its bytes arrive, so that a claimed size alone takes little; it
/// waits in order of arrival if there is none, and gives all back when its last slice is dropped.
///
/// Frames that have begun could wait for each other forever, so one at a time may be completed
/// without a share: the bound is the budget and one frame.
#[derive(Debug, Clone)]
pub struct MemoryBudget {
    free: Arc<Semaphore>,
    overdraft: Arc<Semaphore>,
    /// The bytes that the frames of each slow disk may still take from `free`.
    slow_disks: Arc<Mutex<BTreeMap<usize, Arc<Semaphore>>>>,
    total: usize,
    /// Frames up to this size take no share.
    pub(crate) exempt_bytes: usize,
    /// A frame's first share; each further one doubles what it has.
    pub(crate) first_share: usize,
}

/// The default first share. It covers a read buffer.
pub(crate) const FIRST_SHARE: usize = 128 << 10;

/// The frames that wait for one slow disk may hold the budget divided by this.
const SLOW_DISK_DIVISOR: usize = 4;

/// A frame's share, given back when dropped.
#[derive(Default)]
pub(crate) struct Share {
    bytes: usize,
    permit: Option<OwnedSemaphorePermit>,
    overdraft: Option<OwnedSemaphorePermit>,
    slow_disk: Option<Box<OwnedSemaphorePermit>>,
}

/// A queued request for more of the budget.
pub(crate) type Waiting = Pin<Box<dyn Future<Output = Granted> + Send>>;

/// A granted part of the budget, or the permit to exceed it.
pub(crate) enum Granted {
    Bytes(usize, OwnedSemaphorePermit),
    Overdraft(OwnedSemaphorePermit),
    /// The permit to take the frame's bytes although it will wait for a slow disk.
    SlowDisk(OwnedSemaphorePermit),
}

impl MemoryBudget {
    /// A budget of `total` bytes.
    #[must_use]
    pub fn new(total: usize) -> Self {
        let total = total.clamp(1, Semaphore::MAX_PERMITS);
        let (free, overdraft) = (Semaphore::new(total), Semaphore::new(1));
        let (free, overdraft) = (Arc::new(free), Arc::new(overdraft));
        Self {
            free,
            overdraft,
            slow_disks: Arc::default(),
            total,
            exempt_bytes: 0,
            first_share: FIRST_SHARE,
        }
    }

    /// A budget for a client listener that may be exhausted in normal operation. Small frames, such as heartbeats and
    /// fetches, never wait. A batch of the usual size is reserved whole, so frames that have begun can finish.
    #[must_use]
    pub fn for_clients(total: usize) -> Self {
        Self { exempt_bytes: 32 << 10, first_share: crate::inbox::GROW_FROM, ..Self::new(total) }
    }

    /// Whether another frame would have to wait.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.free.available_permits() < self.first_share.min(self.total)
    }

    /// A budget that is never exhausted, and counts nothing (`queued.max.request.bytes=-1`).
    #[must_use]
    pub fn unlimited() -> Self {
        Self::new(Semaphore::MAX_PERMITS)
    }

    /// Bytes taken now, without those of a frame completed beyond the budget.
    #[must_use]
    pub fn used(&self) -> usize {
        self.total.saturating_sub(self.free.available_permits())
    }

    /// The size of the budget in bytes.
    #[must_use]
    pub fn total(&self) -> usize {
        self.total
    }

    /// Queues a frame of `len` bytes for the part of the budget that a slow disk may take.
    pub(crate) fn queue_for_slow_disk(&self, disk: usize, len: usize) -> Waiting {
        let bytes_max = self.total.div_ceil(SLOW_DISK_DIVISOR);
        let new = || Arc::new(Semaphore::new(bytes_max));
        let part = Arc::clone(self.slow_disks.lock().entry(disk).or_insert_with(new));
        let permits = u32::try_from(len.min(bytes_max)).unwrap_or(u32::MAX);
        Box::pin(async move { Granted::SlowDisk(acquire(Some(part), permits).await) })
    }

    /// `more` bytes, or a place in the queue for them. Only a frame that has a share already
    /// (`has_begun`) may be completed beyond the budget.
    fn take(&self, more: usize, has_begun: bool) -> Result<Granted, Waiting> {
        let bytes = if has_begun { more } else { more.min(self.total) };
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        if let Ok(permit) = self.free.clone().try_acquire_many_owned(permits) {
            return Ok(Granted::Bytes(more, permit));
        }
        let free = (bytes <= self.total).then(|| self.free.clone());
        let overdraft = has_begun.then(|| self.overdraft.clone());
        Err(Box::pin(async move {
            tokio::select! {
                biased;
                permit = acquire(free, permits) => Granted::Bytes(more, permit),
                permit = acquire(overdraft, 1) => Granted::Overdraft(permit),
            }
        }))
    }
}

impl Share {
    /// The frame bytes that the share covers.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Stops counting the frame against the part of a slow disk.
    pub(crate) fn leave_slow_disk(&mut self) {
        self.slow_disk = None;
    }

    /// Grows to `bytes`. `waiting` keeps the place in the queue while this is pending.
    pub(crate) fn poll_grow(
        &mut self,
        cx: &mut Context<'_>,
        budget: &MemoryBudget,
        bytes: usize,
        waiting: &mut Option<Waiting>,
    ) -> Poll<()> {
        let is_unlimited = budget.total == Semaphore::MAX_PERMITS;
        if is_unlimited {
            self.bytes = bytes;
        } else if waiting.is_none() {
            match budget.take(bytes.saturating_sub(self.bytes), self.bytes > 0) {
                Ok(granted) => {
                    self.add(granted);
                    return Poll::Ready(());
                }
                Err(new) => *waiting = Some(new),
            }
        }
        if let Some(queued) = waiting {
            self.add(ready!(queued.as_mut().poll(cx)));
            *waiting = None;
        }
        Poll::Ready(())
    }

    fn add(&mut self, granted: Granted) {
        match granted {
            Granted::SlowDisk(permit) => self.slow_disk = Some(Box::new(permit)),
            Granted::Overdraft(permit) => {
                self.bytes = usize::MAX;
                self.overdraft = Some(permit);
            }
            Granted::Bytes(bytes, permit) => {
                self.bytes = self.bytes.saturating_add(bytes);
                match &mut self.permit {
                    Some(held) => held.merge(permit),
                    None => self.permit = Some(permit),
                }
            }
        }
    }

    /// `frame`, which gives this share back when its last slice is dropped.
    pub(crate) fn attach(self, frame: Bytes) -> Bytes {
        if self.permit.is_none() && self.overdraft.is_none() {
            return frame;
        }
        Bytes::from_owner(Charged { frame, _share: self })
    }
}

struct Charged {
    frame: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

/// `permits` of `from`; never if there is none. The semaphores are private and never closed.
async fn acquire(from: Option<Arc<Semaphore>>, permits: u32) -> OwnedSemaphorePermit {
    if let Some(from) = from
        && let Ok(permit) = from.acquire_many_owned(permits).await
    {
        return permit;
    }
    std::future::pending().await
}
