//! Allocates producer ids from blocks that the controller assigns, so they are unique in a cluster (KIP-730).
//!
//! Kafka's counterpart is `RPCProducerIdManager`.

use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_metadata::{ControllerResponse, Image, RestoredTopic};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_runtime::rpc::ControllerReply;
use ottla_runtime::wait::{Promise, WaitList, Waiter, Wakes, lock_and_wake};

/// This broker's current block of producer ids.
#[derive(Default)]
pub(crate) struct ProducerIds {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next: i64,
    end: i64,
    /// The id from which the next block is requested, so that no producer waits for it.
    prefetch_from: i64,
    /// The promise of the AllocateProducerIds request in flight, if there is one.
    in_flight: Option<Arc<Promise<ControllerReply>>>,
    /// Whether a thread is submitting that request. It holds no lock, because a local controller may be busy.
    is_submitting: bool,
    waiting: WaitList,
}

/// The step that [`ProducerIds::next`] takes after it has released the lock.
enum Step {
    Return(Result<Option<ProducerId>, ErrorCode>),
    /// The caller has set `is_submitting`, and must request the next block.
    RequestBlock,
}

impl ProducerIds {
    /// Returns the next producer id, or `None` while a new block is being requested; `waiter` is woken when
    /// the block arrives. `request_block` sends AllocateProducerIds to the controller.
    pub(crate) fn next(
        &self,
        image: &Image,
        waiter: &Arc<Waiter>,
        request_block: impl FnOnce() -> Arc<Promise<ControllerReply>>,
    ) -> Result<Option<ProducerId>, ErrorCode> {
        let step = lock_and_wake(&self.state, |state, wakes| {
            // After a restore, the rest of the block and the next one may belong to producers of the lost cluster.
            let allocated = image.producer_id_block().map_or(0, |block| block.next);
            let predates_restore = state.end > 0
                && allocated.saturating_sub(state.end) >= RestoredTopic::PRODUCER_ID_MARGIN;
            if predates_restore {
                state.discard_blocks();
            }
            let is_requested = state.in_flight.is_some() || state.is_submitting;
            if state.next >= state.prefetch_from && !is_requested {
                state.is_submitting = true;
                return Step::RequestBlock;
            }
            Step::Return(state.poll(waiter, wakes))
        });
        if let Step::Return(result) = step {
            return result;
        }
        let in_flight = request_block();
        lock_and_wake(&self.state, |state, wakes| {
            state.in_flight = Some(in_flight);
            state.is_submitting = false;
            // The others must wait for the promise too, in case this request's client disconnects.
            state.waiting.take_into(wakes);
            state.poll(waiter, wakes)
        })
    }
}

impl State {
    /// Discards the rest of the current block, and the request for the next one.
    fn discard_blocks(&mut self) {
        self.next = 0;
        self.end = 0;
        self.prefetch_from = 0;
        self.in_flight = None;
    }

    fn poll(
        &mut self,
        waiter: &Arc<Waiter>,
        wakes: &mut Wakes,
    ) -> Result<Option<ProducerId>, ErrorCode> {
        if self.next == self.end
            && let Some(in_flight) = &self.in_flight
            && let Some(response) = in_flight.take(waiter)
        {
            self.in_flight = None;
            // Wake the other waiters. If they use up this block, one of them requests the next.
            self.waiting.take_into(wakes);
            self.accept(response)?;
        }
        if self.next < self.end {
            let id = ProducerId(self.next);
            self.next += 1;
            return Ok(Some(id));
        }
        self.waiting.register(waiter);
        Ok(None)
    }

    fn accept(&mut self, response: ControllerReply) -> Result<(), ErrorCode> {
        let ControllerResponse::AllocateProducerIds(block) = response? else {
            return Err(ErrorCode::UnknownServerError);
        };
        match ErrorCode::from_code(block.error_code) {
            Some(ErrorCode::None) => {
                self.next = block.producer_id_start;
                self.end = block.producer_id_start + i64::from(block.producer_id_len);
                self.prefetch_from = self.end - i64::from(block.producer_id_len / 10);
                Ok(())
            }
            error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::AllocateProducerIdsResponse;

    use super::*;

    #[test]
    fn a_request_does_not_block_while_another_submits_the_allocation() {
        let (ids, image, waiter) = (ProducerIds::default(), Image::default(), Waiter::polled());
        let second = || ids.next(&image, &waiter, || panic!("a block is already requested"));
        let first = ids.next(&image, &waiter, || {
            assert!(!ids.state.is_locked());
            assert_eq!(second(), Ok(None));
            let block = AllocateProducerIdsResponse {
                producer_id_start: 7,
                producer_id_len: 2,
                ..Default::default()
            };
            Promise::completed(Ok(ControllerResponse::AllocateProducerIds(block)))
        });
        assert_eq!([first, second()], [7, 8].map(|id| Ok(Some(ProducerId(id)))));
    }
}
