//! Signals during a controlled shutdown.

use rustix::process::Signal;

use crate::support::nodes::Nodes;

#[test]
fn a_second_signal_ends_the_wait_for_a_frozen_quorum() {
    let mut trio = Nodes::trio("second-signal", "");
    for id in [2, 3] {
        trio.process(id).signal(Signal::STOP);
    }
    let first = trio.process(1);
    first.signal(Signal::TERM);
    first.wait_for("still waits for the controller");
    assert_eq!(first.stop().expect("the node exits").code(), Some(0), "{}", first.log());
}
