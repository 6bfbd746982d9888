//! Signals during a controlled shutdown.

use rustix::process::{Pid, Signal, kill_process};

use crate::support::trio::Trio;
use crate::support::until;

#[test]
fn a_second_signal_ends_the_wait_for_a_frozen_quorum() {
    let mut trio = Trio::start("second-signal", "");
    let [first, others @ ..] = [1, 2, 3].map(|id| Pid::from_child(trio.process(id)));
    for pid in others {
        kill_process(pid, Signal::STOP).unwrap();
    }
    kill_process(first, Signal::TERM).unwrap();
    until("the node says that it waits", || {
        trio.said(1).contains("still waits for the controller")
    });
    kill_process(first, Signal::TERM).unwrap();
    until("the node exits", || trio.process(1).try_wait().unwrap().is_some());
    assert_eq!(trio.process(1).wait().unwrap().code(), Some(0), "{}", trio.said(1));
}
