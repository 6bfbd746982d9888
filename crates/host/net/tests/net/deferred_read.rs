//! Frames that nobody is woken for.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::{Scripted, connect, framed, receive, send, start_scripted, until};
use ottla_net::{MemoryBudget, Settings, Waker};
use parking_lot::Mutex;

/// Long enough for a frame to arrive that is not to be read.
const A_WHILE: Duration = Duration::from_millis(50);

/// The portable platform layer reads every frame at once.
fn defers_reads() -> bool {
    ottla_platform::NAME == "linux"
}

/// A server that responds to each frame, and then defers reading for a while or until it is woken.
fn resting(rest: Duration) -> (crate::support::Running, Arc<Mutex<Vec<Waker>>>) {
    let wakers = Arc::new(Mutex::new(Vec::new()));
    let of_all = Arc::clone(&wakers);
    let (running, _) = start_scripted(
        Settings::default(),
        MemoryBudget::new(1 << 20),
        move |connection: &mut Scripted| {
            of_all.lock().push(connection.waker.clone());
            connection.on_frame = match rest {
                Duration::MAX => |connection, _| {
                    let frame = connection.frames.pop_front().unwrap();
                    connection.answer(&frame);
                    connection.defers_read = true;
                },
                _ => |connection, now| {
                    let frame = connection.frames.pop_front().unwrap();
                    connection.answer(&frame);
                    (connection.defers_read, connection.deadline) = (true, Some(now + A_WHILE));
                },
            };
            connection.on_poll =
                |connection, _| (connection.defers_read, connection.deadline) = (false, None);
        },
    );
    (running, wakers)
}

#[tokio::test]
async fn a_frame_of_a_connection_that_rests_waits_for_the_next_wake() {
    if !defers_reads() {
        return;
    }
    let (running, wakers) = resting(Duration::MAX);
    let mut client = connect(running.address).await;
    send(&mut client, &framed(b"first")).await;
    assert_eq!(receive(&mut client).await, "first");
    for number in 0..40_u32 {
        let frame = number.to_be_bytes();
        send(&mut client, &framed(&frame)).await;
        if number % 10 == 0 {
            tokio::time::sleep(A_WHILE).await;
        }
        let read = running.metrics.read().frames_in;
        assert_eq!(read, u64::from(number) + 1, "nobody was woken, and nothing read");
        // The frame may come after this wake: then it is read when it comes.
        wakers.lock().first().unwrap().wake();
        assert_eq!(receive(&mut client).await[..], frame);
    }
}

#[tokio::test]
async fn a_connection_rests_until_its_deadline_at_the_longest() {
    let (running, _) = resting(A_WHILE);
    let mut client = connect(running.address).await;
    let mut rested = false;
    // A client that is kept from its core for that long is listened to at once for a while.
    for number in 0..100_u32 {
        let began = Instant::now();
        send(&mut client, &framed(&number.to_be_bytes())).await;
        assert_eq!(receive(&mut client).await[..], number.to_be_bytes());
        rested = number > 0 && began.elapsed() > A_WHILE / 2;
        if rested {
            break;
        }
    }
    assert!(rested || !defers_reads(), "no frame waited");
    drop(client);
    until(|| running.server.connections() == 0).await;
}
