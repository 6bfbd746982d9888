//! A semaphore of which one principal cannot take all permits.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Limits each principal to a share of the permits. A principal's requests beyond that share wait behind each other, so they are
/// never ahead of another principal's.
pub struct FairSemaphore {
    all: Arc<Semaphore>,
    share: usize,
    /// The shares of the principals that hold permits or wait for them.
    shares: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// Permits of a [`FairSemaphore`], which are returned when this is dropped.
pub struct FairPermit {
    _own: OwnedSemaphorePermit,
    _all: OwnedSemaphorePermit,
}

impl FairSemaphore {
    /// One principal may hold `share` permits, which leaves `spare` to the others.
    pub fn new(share: usize, spare: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(share + spare)), share, shares: Mutex::default() }
    }

    /// Waits for `count` permits, or for the whole share if that is smaller.
    pub async fn acquire(&self, principal: &str, count: usize) -> Option<FairPermit> {
        let count = u32::try_from(count.min(self.share)).ok()?;
        let own = self.share_of(principal).acquire_many_owned(count).await.ok()?;
        let all = Arc::clone(&self.all).acquire_many_owned(count).await.ok()?;
        Some(FairPermit { _own: own, _all: all })
    }

    /// Takes one permit if that needs no wait.
    pub fn try_acquire(&self, principal: &str) -> Option<FairPermit> {
        let own = self.share_of(principal).try_acquire_owned().ok()?;
        Some(FairPermit { _own: own, _all: Arc::clone(&self.all).try_acquire_owned().ok()? })
    }

    fn share_of(&self, principal: &str) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.get(principal).and_then(Weak::upgrade).unwrap_or_else(|| {
            shares.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.share));
            shares.insert(principal.to_owned(), Arc::downgrade(&share));
            share
        })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll(future: Pin<&mut impl Future<Output = Option<FairPermit>>>) -> Option<FairPermit> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => permit,
            Poll::Pending => None,
        }
    }

    #[test]
    fn a_principal_leaves_the_spare_permits_to_others() {
        let semaphore = FairSemaphore::new(2, 1);
        let _alice = poll(pin!(semaphore.acquire("alice", 9))).unwrap();
        assert!(semaphore.try_acquire("alice").is_none());
        let bob = semaphore.try_acquire("bob").unwrap();
        assert!(semaphore.try_acquire("carol").is_none());
        drop(bob);
        assert!(semaphore.try_acquire("dave").is_some());
        assert_eq!(Vec::from_iter(semaphore.shares.lock().keys()), ["alice", "dave"]);
    }

    #[test]
    fn without_spare_permits_principals_take_turns() {
        let semaphore = FairSemaphore::new(1, 0);
        let first = semaphore.try_acquire("alice");
        let mut alice = pin!(semaphore.acquire("alice", 1));
        let mut bob = pin!(semaphore.acquire("bob", 1));
        assert!(poll(alice.as_mut()).is_none() && poll(bob.as_mut()).is_none());
        drop(first);
        assert!(poll(alice.as_mut()).is_none());
        assert!(poll(bob).is_some() && poll(alice).is_some());
    }
}
