//! Divides the memory for fetch responses, and with it the rate limit, among the lanes that are behind.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::rc::Rc;

/// The size of the responses of all lanes that are behind. The other lanes together get at most as much again.
const FETCH_BYTES_TOTAL: usize = 32 << 20;

pub(super) struct Capacity {
    bytes: usize,
    lanes: Cell<usize>,
    lanes_behind: Cell<usize>,
}

/// One lane's part of the capacity, until it is dropped.
pub(super) struct Share {
    capacity: Rc<Capacity>,
    is_behind: bool,
}

impl Capacity {
    /// Under a rate limit, the responses hold the bytes of half a second.
    pub(super) fn new(rate_limit: Option<NonZeroU64>) -> Rc<Self> {
        let limited = rate_limit.and_then(|rate| usize::try_from(rate.get() / 2).ok());
        let bytes = limited.unwrap_or(usize::MAX).min(FETCH_BYTES_TOTAL);
        Rc::new(Self { bytes, lanes: Cell::new(0), lanes_behind: Cell::new(0) })
    }

    pub(super) fn share(self: &Rc<Self>) -> Share {
        self.lanes.update(|count| count + 1);
        Share { capacity: Rc::clone(self), is_behind: false }
    }
}

impl Share {
    pub(super) fn set_behind(&mut self, is_behind: bool) {
        let was_behind = std::mem::replace(&mut self.is_behind, is_behind);
        let lanes = &self.capacity.lanes_behind;
        lanes.update(|count| count + usize::from(is_behind) - usize::from(was_behind));
    }

    /// The size limit of the lane's next fetch. All idle lanes can get records at once, so they have small shares.
    pub(super) fn fetch_bytes_max(&self) -> usize {
        let Capacity { bytes, lanes, lanes_behind } = &*self.capacity;
        bytes / if self.is_behind { lanes_behind.get() } else { lanes.get() }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set_behind(false);
        self.capacity.lanes.update(|count| count - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_lanes_take_nothing_from_those_that_are_behind() {
        let capacity = Capacity::new(NonZeroU64::new(2000));
        let mut shares: Vec<_> = (0..100).map(|_| capacity.share()).collect();
        shares[0].set_behind(true);
        shares[0].set_behind(true);
        assert_eq!([&shares[0], &shares[1]].map(Share::fetch_bytes_max), [1000, 10]);
        shares[99].set_behind(true);
        assert_eq!(shares[0].fetch_bytes_max(), 500);
        shares.truncate(2);
        assert_eq!([&shares[0], &shares[1]].map(Share::fetch_bytes_max), [1000, 500]);
    }
}
