//! Clients that read nothing, send too much or stop halfway, and the memory they may use.

use std::time::Duration;

use crate::support::*;
use ottla_net::{MemoryBudget, Settings};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Socket buffers small enough that a client that does not read is noticed soon.
fn small_buffers() -> Settings {
    Settings {
        send_buffer_bytes: Some(32 << 10),
        receive_buffer_bytes: Some(32 << 10),
        ..Settings::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_never_reads_is_not_read_either_and_closed_in_the_end() {
    let write_stall = Duration::from_millis(300);
    let settings = Settings { write_stall, unread_bytes_max: 0, ..small_buffers() };
    let (running, log) = start_echo(settings);
    let mut deaf = connect(running.address).await;
    let frame = framed(&[1; 50_000]);
    let flood = tokio::spawn(async move {
        let mut sent = 0;
        while deaf.write_all(&frame).await.is_ok() {
            sent += frame.len();
        }
        sent
    });
    let mut other = connect(running.address).await;
    while log.closed.lock().is_empty() {
        send(&mut other, &framed(b"still served")).await;
        assert_eq!(receive(&mut other).await, b"still served".as_slice());
        let used = running.budget.used();
        assert!(used < 1 << 20, "{used} bytes of frames are kept for a client that does not read");
    }
    assert_eq!(log.wait_closed(1).await, ["the client did not read its responses for 300ms"]);
    let sent = flood.await.unwrap();
    // What the kernel buffers on both sides, the outbox, and nothing more.
    assert!(sent < 16 << 20, "the client could send {sent} bytes");
    until(|| running.budget.used() == 0).await;
    assert_eq!(running.metrics.read().closed_stalled, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_may_read_late_while_there_is_memory() {
    let write_stall = Duration::from_millis(20);
    let (running, log) = start_echo(Settings { write_stall, ..small_buffers() });
    let mut late = connect(running.address).await;
    let frame = framed(&vec![7; 4 << 20]);
    send(&mut late, &frame).await;
    let mut other = connect(running.address).await;
    let begun = std::time::Instant::now();
    while begun.elapsed() < write_stall * 10 {
        send(&mut other, &framed(b"x")).await;
        receive(&mut other).await;
    }
    assert_eq!(*log.closed.lock(), [""; 0]);
    assert_eq!(receive(&mut late).await.len(), 4 << 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_wait_in_order_for_the_memory_budget() {
    const LEN: usize = 300_000;
    let (running, log) = start_scripted(Settings::default(), MemoryBudget::new(3 * LEN), |c| {
        // Frames are kept until the test wakes the connection.
        c.on_poll = |c, _| {
            if let Some(frame) = c.frames.pop_front() {
                c.answer(&frame[..1]);
            }
        };
        let waker = c.waker.clone();
        WAKERS.lock().push(waker);
    });
    static WAKERS: parking_lot::Mutex<Vec<ottla_net::Waker>> = parking_lot::Mutex::new(Vec::new());
    let mut clients = Vec::new();
    for i in 0..5_u8 {
        let mut stream = connect(running.address).await;
        let frame = framed(&vec![i; LEN]);
        clients.push(tokio::spawn(async move {
            send(&mut stream, &frame).await;
            receive(&mut stream).await
        }));
        let (frames, waits) = (u64::from(i.min(2) + 1), u64::from(i.saturating_sub(2)));
        until(|| {
            let counters = running.metrics.read();
            (counters.frames_in, counters.budget_waits) == (frames, waits)
        })
        .await;
        assert!(running.budget.used() <= running.budget.total());
    }
    assert_eq!(running.budget.used(), 3 * LEN, "three frames fit");
    for served in 1..=3 {
        WAKERS.lock()[served - 1].wake();
        let frames = (3 + served).min(5) as u64;
        until(|| running.metrics.read().frames_in == frames).await;
    }
    WAKERS.lock().iter().for_each(ottla_net::Waker::wake);
    for (i, client) in clients.into_iter().enumerate() {
        assert_eq!(client.await.unwrap(), [i as u8].as_slice());
    }
    until(|| running.budget.used() == 0).await;
    drop(log);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_frames_of_a_slow_disk_hold_a_quarter_of_the_budget_and_resume_in_order() {
    const LEN: usize = 100_000;
    const HEALTHY: u8 = 100;
    static WAKERS: parking_lot::Mutex<Vec<ottla_net::Waker>> = parking_lot::Mutex::new(Vec::new());
    let budget = MemoryBudget::for_clients(4 * LEN);
    let (running, _log) = start_scripted(Settings::default(), budget, |c| {
        c.slow_disk = |head| (head.first() != Some(&HEALTHY)).then_some(0);
        c.on_poll = |c, _| {
            if let Some(frame) = c.frames.pop_front() {
                c.answer(&frame[..1]);
            }
        };
        c.on_frame = |c, now| {
            if c.frames[0][0] == HEALTHY {
                (c.on_poll)(c, now);
            }
        };
        WAKERS.lock().push(c.waker.clone());
    });
    let mut clients = Vec::new();
    for i in 0..6_u8 {
        let mut stream = connect(running.address).await;
        clients.push(tokio::spawn(async move {
            send(&mut stream, &framed(&vec![i; LEN])).await;
            receive(&mut stream).await
        }));
        until(|| {
            let counters = running.metrics.read();
            (counters.frames_in, counters.budget_waits) == (1, u64::from(i))
        })
        .await;
    }
    assert_eq!(running.budget.used(), LEN);
    let mut healthy = connect(running.address).await;
    send(&mut healthy, &framed(&vec![HEALTHY; 3 * LEN])).await;
    assert_eq!(receive(&mut healthy).await, [HEALTHY].as_slice());
    for (i, client) in clients.into_iter().enumerate() {
        until(|| running.metrics.read().frames_in == i as u64 + 2).await;
        WAKERS.lock()[i].wake();
        assert_eq!(client.await.unwrap(), [i as u8].as_slice());
    }
    until(|| running.budget.used() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_sender_gives_up_the_part_of_a_slow_disk() {
    const LEN: usize = 1 << 20;
    let budget = MemoryBudget::for_clients(4 * LEN);
    let (running, _log) = start_scripted(Settings::default(), budget, |c| {
        c.slow_disk = |_| Some(0);
        c.on_frame = |c, _| {
            let frame = c.frames.pop_front().unwrap();
            c.answer(&frame[..1]);
        };
    });
    let (mut stalled, mut next) = (connect(running.address).await, connect(running.address).await);
    let frame = framed(&vec![1; LEN]);
    send(&mut stalled, &frame[..200]).await;
    until(|| running.budget.used() > 0).await;
    send(&mut next, &framed(&vec![2; 50_000])).await;
    assert_eq!(receive(&mut next).await, [2].as_slice());
    send(&mut stalled, &frame[200..]).await;
    assert_eq!(receive(&mut stalled).await, [1].as_slice());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frame_larger_than_the_budget_is_read_when_it_is_alone() {
    let (running, _) = start_scripted(Settings::default(), MemoryBudget::new(1000), |c| {
        c.on_frame = |c, _| {
            let frame = c.frames.pop_front().unwrap();
            c.answer(&frame[frame.len() - 1..]);
        };
    });
    let mut stream = connect(running.address).await;
    for i in 0..3 {
        send(&mut stream, &framed(&vec![i; 500_000])).await;
        assert_eq!(receive(&mut stream).await, [i].as_slice());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_frame_is_dropped_at_its_deadline_and_its_memory_given_back() {
    let settings = Settings {
        frame_stall: Duration::from_millis(50),
        frame_bytes_per_s_min: 1 << 30,
        ..Settings::default()
    };
    let (running, log) = start_echo(settings);
    let starts: [(&[u8], &str); 3] = [
        (&[0, 0], "timed out after 50ms reading a frame of 0 bytes; received 2 bytes"),
        (&[0, 0, 0, 9, 1], "timed out after 50ms reading a frame of 9 bytes; received 1 bytes"),
        (
            &[0, 9, 0, 0, 1, 2],
            "timed out after 50ms reading a frame of 589824 bytes; received 2 bytes",
        ),
    ];
    for (i, (start, want)) in starts.into_iter().enumerate() {
        let mut stream = connect(running.address).await;
        send(&mut stream, start).await;
        assert_eq!(receive_all(&mut stream).await, b"");
        assert_eq!(log.wait_closed(i + 1).await[i], want);
        until(|| running.budget.used() == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frame_may_pause_while_the_connection_is_not_ready_for_it() {
    let settings = Settings { frame_stall: Duration::from_millis(500), ..Settings::default() };
    let (running, _) = start_scripted(settings, MemoryBudget::unlimited(), |c| {
        c.on_frame = |c, now| c.deadline = Some(now + Duration::from_secs(1));
        c.on_poll = |c, now| {
            if c.deadline.take_if(|at| *at <= now).is_some() {
                let frame = c.frames.pop_front().unwrap();
                c.answer(&frame);
            }
        };
    });
    let mut stream = connect(running.address).await;
    let second = framed(b"second");
    send(&mut stream, &[framed(b"first"), second[..6].to_vec()].concat()).await;
    assert_eq!(receive(&mut stream).await, b"first".as_slice());
    send(&mut stream, &second[6..]).await;
    assert_eq!(receive(&mut stream).await, b"second".as_slice());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_that_send_a_lot_hold_bounded_memory_and_nobody_up() {
    const LARGE: usize = 512 << 10;
    let running = start_for_strangers(LARGE as u32);
    // Each sends a large frame but for its last byte, until the server reads no more of them.
    let mut held = Vec::new();
    for _ in 0..64 {
        let mut client = connect(running.address).await;
        let frame = framed(&vec![7; LARGE]);
        let flood = async move {
            let _ = client.write_all(&frame[..frame.len() - 1]).await;
            std::future::pending::<()>().await;
        };
        held.push(tokio::spawn(flood));
    }
    until(|| running.metrics.read().budget_waits > 0).await;
    let read = running.metrics.read().bytes_in;
    assert!(read < 24 << 20, "{read} bytes of strangers are held");
    let mut client = connect(running.address).await;
    send(&mut client, &framed(b"a log-in")).await;
    assert_eq!(receive(&mut client).await, b"a log-in".as_slice());
    held.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_frame_yields_an_exhausted_budget_and_delays_no_small_frame() {
    let (running, log) =
        start_scripted(Settings::default(), MemoryBudget::for_clients(1 << 20), |c| {
            c.on_frame = |c, _| {
                let frame = c.frames.pop_front().unwrap();
                c.answer(&frame[..1]);
            };
        });
    let large = framed(&vec![1; 1 << 20]);
    let mut stalled = connect(running.address).await;
    send(&mut stalled, &large[..1000]).await;
    until(|| running.budget.used() > 0).await;
    let mut other = connect(running.address).await;
    send(&mut other, &framed(b"small")).await;
    receive(&mut other).await;
    assert!(log.closed.lock().is_empty());
    send(&mut other, &large).await;
    receive(&mut other).await;
    assert!(log.wait_closed(1).await[0].contains("timed out after 5s reading a frame"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_unread_responses_are_dropped_while_memory_is_short() {
    let (running, log) = start_echo(Settings { unread_bytes_max: 1 << 20, ..small_buffers() });
    let frame = framed(&vec![7; 8 << 20]);
    let mut clients = Vec::new();
    for _ in 0..2 {
        clients.push(connect(running.address).await);
        send(clients.last_mut().unwrap(), &frame).await;
    }
    // One has a second, because the other exceeds the hard limit. Then the other has five.
    for closed in [1, 2] {
        assert!(log.wait_closed(closed).await.iter().all(|reason| reason.contains("did not read")));
    }
}

/// The server shares the test's only thread, so a blocking sleep denies it the CPU.
#[tokio::test]
async fn a_server_that_is_not_scheduled_disconnects_no_healthy_client() {
    let short_deadline = Settings {
        frame_stall: Duration::from_secs(5),
        frame_bytes_per_s_min: 1 << 30,
        ..Settings::default()
    };
    let frame = framed(&vec![1; 1 << 20]);
    let mut senders = Vec::new();
    for (settings, budget) in [(Settings::default(), 1 << 20), (short_deadline, 64 << 20)] {
        let (running, log) = start_scripted(settings, MemoryBudget::for_clients(budget), |c| {
            c.on_frame = |c, _| c.answer(b"done");
        });
        let mut sender = connect(running.address).await;
        send(&mut sender, &frame[..1000]).await;
        until(|| running.metrics.read().bytes_in == 1000).await;
        senders.push((sender, running, log));
    }
    let (echo, echo_log) = start_echo(Settings { unread_bytes_max: 0, ..small_buffers() });
    let mut reader = connect(echo.address).await;
    send(&mut reader, &framed(&vec![7; 4 << 20])).await;
    until(|| echo.metrics.read().bytes_out > 0).await;
    for (sender, ..) in &mut senders {
        send(sender, &frame[1000..20_000]).await;
    }
    let mut unread = 4 + (4 << 20) - reader.try_read(&mut vec![0; 512 << 10]).unwrap_or(0);

    std::thread::sleep(Duration::from_millis(5100));

    unread -= reader.read(&mut vec![0; 512 << 10]).await.unwrap();
    until(|| senders.iter().all(|(_, running, _)| running.metrics.read().bytes_in == 20_000)).await;
    let logs = senders.iter().map(|(.., log)| log).chain([&echo_log]);
    assert_eq!(logs.flat_map(|log| log.closed.lock().clone()).collect::<Vec<_>>(), [""; 0]);
    reader.read_exact(&mut vec![0; unread]).await.unwrap();
    for (sender, ..) in &mut senders {
        send(sender, &frame[20_000..]).await;
        assert_eq!(receive(sender).await, "done");
    }
}
