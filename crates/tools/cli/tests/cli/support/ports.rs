//! Ports that no other test uses, in this process or another.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Below the ephemeral range, so that a restarted node gets its ports again, and below the integration suites' range.
const PORTS: Range<u16> = 10_000..20_000;
const BLOCK_SIZE: u16 = 50;

pub(crate) fn free_ports(count: usize) -> Vec<u16> {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let (mut unused, mut ports) = (UNUSED.lock().unwrap(), Vec::new());
    while ports.len() < count {
        match unused.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
            Some(port) => ports.push(port),
            None => *unused = reserve_block(),
        }
    }
    ports
}

/// Reserves a block of TCP ports until the process exits. The lock is a UDP socket on the block's first port.
fn reserve_block() -> Range<u16> {
    let mut starts = PORTS.step_by(BLOCK_SIZE.into());
    let lock = starts.find_map(|port| UdpSocket::bind(("127.0.0.1", port)).ok()).unwrap();
    let start = lock.local_addr().unwrap().port();
    std::mem::forget(lock);
    start..start + BLOCK_SIZE
}
