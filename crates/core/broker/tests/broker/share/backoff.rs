//! The retry backoff, as the members of a share group and its operator see it.

use m::share_fetch_request::AcknowledgementBatch;
use ottla_protocol::messages as m;
use ottla_test_node::node::{Client, Node, formatted};

use super::{backlog, configure, partitions_with_records, set_offset};

const BACKOFF: &str = "ottla.share.retry.backoff.ms";
const MINUTE: i64 = 60_000;

/// A member that has acquired the only record of a partition, in a group whose backoff is 12 minutes.
struct Holder {
    node: Node,
    client: Client,
    request: m::ShareFetchRequest,
}

impl Holder {
    fn start() -> Self {
        let (node, mut request) = backlog(&formatted(), 1);
        configure(&node, (32, "g"), &[(BACKOFF, &(12 * MINUTE).to_string())]);
        request.topics[0].partitions.truncate(1);
        let mut client = node.connect();
        assert_eq!(partitions_with_records(&client.call(&node, 1, &request)), [0]);
        Self { node, client, request }
    }

    /// Releases the record; the session epoch -1 also closes the session.
    fn release(&mut self, share_session_epoch: i32) {
        let mut request =
            m::ShareFetchRequest { share_session_epoch, max_records: 0, ..self.request.clone() };
        let batch = AcknowledgementBatch { acknowledge_types: vec![2], ..Default::default() };
        request.topics[0].partitions[0].acknowledgement_batches = vec![batch];
        let response = self.client.call(&self.node, 1, &request);
        assert_eq!(response.responses[0].partitions[0].acknowledge_error_code, 0);
    }

    fn other_request(&self) -> m::ShareFetchRequest {
        m::ShareFetchRequest { member_id: Some("other".into()), ..self.request.clone() }
    }

    /// Whether another member receives the record now.
    fn is_available(&self) -> bool {
        !partitions_with_records(&self.node.connect().call(&self.node, 1, &self.other_request()))
            .is_empty()
    }

    fn waiting(&self) -> i64 {
        self.node.broker.share_queues().values().map(|queue| queue.waiting).sum()
    }
}

#[test]
fn a_parked_fetch_sleeps_until_the_record_is_due() {
    let mut holder = Holder::start();
    let mut parked = holder.node.connect();
    parked.ask(
        &holder.node,
        1,
        &m::ShareFetchRequest { max_wait_ms: i32::MAX, ..holder.other_request() },
    );
    holder.release(1);
    let node = &holder.node;
    assert!(parked.flag.take(), "the release must move the deadline of the parked fetch");
    parked.settle(node);
    assert_eq!(
        parked.connection.deadline(),
        node.broker.env().monotonic().plus_millis(12 * MINUTE)
    );
    node.pass(12 * MINUTE - 1);
    assert_eq!((parked.flag.take(), holder.waiting()), (false, 1));
    node.pass(1);
    parked.settle(node);
    assert_eq!(partitions_with_records(&parked.answer::<m::ShareFetchRequest>(1).unwrap()), [0]);
    assert_eq!(holder.waiting(), 0);
}

#[test]
fn a_delay_outlasts_the_last_session_and_the_idle_timeout() {
    let mut holder = Holder::start();
    holder.release(-1);
    holder.node.pass(11 * MINUTE);
    assert_eq!(holder.waiting(), 1);
    assert!(!holder.is_available());
    holder.node.pass(MINUTE);
    assert!(holder.is_available());
}

#[test]
fn an_offset_reset_ends_a_delay() {
    let mut holder = Holder::start();
    holder.release(-1);
    holder.node.pass(MINUTE);
    set_offset(&holder.node, 0);
    assert!(holder.is_available());
}

#[test]
fn a_shorter_backoff_applies_to_the_records_that_wait() {
    let mut holder = Holder::start();
    holder.release(1);
    assert!(!holder.is_available());
    configure(&holder.node, (32, "g"), &[(BACKOFF, "0")]);
    assert!(holder.is_available());
}
