//! Connections that block without notice, on a real runtime with real sockets.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};

use super::StallMonitor;
use crate::task_tests::{FakeConnection, TIMEOUT};

fn runtime(threads: usize) -> Runtime {
    StallMonitor::build_runtime(Builder::new_multi_thread().enable_all(), threads).unwrap()
}

/// Blocks a connection's thread after `first`, until the result is dropped.
fn block(connection: &FakeConnection, first: impl FnOnce() + Send + 'static) -> mpsc::Sender<()> {
    let ((entered, has_entered), (unblock, unblocked)) = (mpsc::channel(), mpsc::channel());
    connection.submit(move || {
        first();
        entered.send(()).unwrap();
        unblocked.recv().unwrap_err();
    });
    has_entered.recv_timeout(TIMEOUT).expect("no thread has polled the connection");
    unblock
}

/// Returns a socket whose peer on `runtime` echoes each byte.
fn echo(runtime: &Runtime) -> TcpStream {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    let peer = listener.accept().unwrap().0;
    peer.set_nonblocking(true).unwrap();
    runtime.spawn(async move {
        let mut peer = tokio::net::TcpStream::from_std(peer).unwrap();
        let (mut reader, mut writer) = peer.split();
        tokio::io::copy(&mut reader, &mut writer).await
    });
    client
}

fn echoes(mut socket: &TcpStream) -> bool {
    socket.write_all(b"x").and_then(|()| socket.read_exact(&mut [0])).is_ok()
}

fn wait_until(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < TIMEOUT);
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn sockets_are_polled_while_more_connections_block_than_there_are_threads() {
    for threads in [1, 2, 16] {
        let runtime = runtime(threads);
        let monitor = StallMonitor::of(runtime.handle()).unwrap();
        let (socket, bystander) = (echo(&runtime), FakeConnection::spawn(&runtime));
        let blocking: Vec<_> = (0..20).map(|_| FakeConnection::spawn(&runtime)).collect();
        for round in 0..3 {
            wait_until(|| monitor.spare.is_held());
            let mut blocked = Vec::new();
            for connection in &blocking {
                blocked.push(block(connection, || ()));
                assert!(
                    echoes(&socket) && bystander.responds(),
                    "{threads} threads, round {round}"
                );
            }
            wait_until(|| monitor.has_blocked_threads());
            drop(blocked);
            assert!(blocking.iter().all(FakeConnection::responds));
            wait_until(|| !monitor.has_blocked_threads());
        }
    }
}

#[test]
fn the_connections_that_a_blocked_thread_has_woken_respond() {
    for threads in [1, 2] {
        let runtime = runtime(threads);
        let blocking = FakeConnection::spawn(&runtime);
        let woken: Vec<_> = (0..12).map(|_| FakeConnection::spawn(&runtime)).collect();
        for count in 1..=woken.len() {
            let (others, (sender, responses)) = (woken[..count].to_vec(), mpsc::channel());
            let _blocked = block(&blocking, move || {
                for other in others {
                    let sender = sender.clone();
                    other.submit(move || sender.send(()).unwrap());
                }
            });
            for _ in 0..count {
                assert!(responses.recv_timeout(TIMEOUT).is_ok(), "{count} of {threads} threads");
            }
            assert!(woken.iter().all(FakeConnection::responds));
        }
    }
}

#[test]
fn a_blocked_connection_keeps_the_order_of_its_requests() {
    let runtime = runtime(1);
    let (blocking, bystander) = (FakeConnection::spawn(&runtime), FakeConnection::spawn(&runtime));
    let blocked = block(&blocking, || ());
    let (sender, response) = mpsc::channel();
    blocking.submit(move || sender.send(()).unwrap());
    assert!(bystander.responds());
    assert!(response.try_recv().is_err());
    drop(blocked);
    assert!(response.recv_timeout(TIMEOUT).is_ok());
}
