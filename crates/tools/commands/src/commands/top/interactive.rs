//! The event loop on a terminal. Samples and keys arrive from their own threads, so that a slow node never
//! delays a key.

use std::io::Read;
use std::sync::mpsc::{self as blocking, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::keys::{Decoder, Key};
use super::screen::Screen;
use super::snapshot::Snapshot;
use super::terminal::Terminal;
use crate::failure::{Failure, Outcome, failed};
use crate::runtime::{block_on, until_signal};
use crate::shared::admin_listener::Admin;

const SIGHUP: u8 = 1;
const SIGINT: u8 = 2;
const SIGQUIT: u8 = 3;
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The longest time between two frames, which keeps the age of an old sample current.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// How late a sample may be before the screen says so.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// How long the exit waits for the console logout.
const LOGOUT_TIMEOUT: Duration = Duration::from_millis(500);
const EVENTS_MAX: usize = 64;

enum Event {
    Key(Key),
    Sample(Box<Outcome<Snapshot>>),
}

pub(super) fn run(console: Admin, first: Snapshot, interval: Duration) -> Outcome {
    let interval = interval.max(INTERVAL_MIN);
    let (sender, events) = channel(EVENTS_MAX);
    // Nothing is sent on these two channels: dropping the sender is the message.
    let (stop, stopped) = blocking::channel::<()>();
    let (finish, finished) = blocking::channel::<()>();
    let samples = sender.clone();
    std::thread::spawn(move || {
        sample(console, interval, &samples, &stopped);
        drop(finish);
    });
    let done = block_on(until_signal(show(Screen::new(first), interval, sender, events)));
    drop(stop);
    let _ = finished.recv_timeout(LOGOUT_TIMEOUT);
    done?
}

async fn show(
    mut screen: Screen,
    interval: Duration,
    sender: Sender<Event>,
    mut events: Receiver<Event>,
) -> Outcome {
    let listen = |kind| {
        signal(kind).map_err(|e| failed(format_args!("failed to install signal handlers: {e}")))
    };
    let mut resize = listen(SignalKind::window_change())?;
    let (mut hangup, mut quit) = (listen(SignalKind::hangup())?, listen(SignalKind::quit())?);
    let terminal = Terminal::enter()?;
    if terminal.has_keys() {
        std::thread::spawn(move || read_keys(&sender));
    }
    let (mut sampled_at, mut error) = (Instant::now(), None::<String>);
    loop {
        let age = sampled_at.elapsed();
        let is_late = age > interval.saturating_add(DELAY_MAX);
        let why = error.as_deref().or(is_late.then_some("waiting for the node"));
        screen.staleness = why.map(|why| format!("Not updated for {} s: {why}", age.as_secs()));
        terminal.draw(&screen.render(terminal.size()))?;
        tokio::select! {
            Some(event) = events.recv() => match event {
                Event::Key(Key::Letter('q' | 'Q')) => return Ok(()),
                Event::Key(Key::Interrupt) => return Err(Failure::Signal(SIGINT)),
                Event::Key(key) => screen.press(key, terminal.size()),
                Event::Sample(sample) => match *sample {
                    Ok(snapshot) => {
                        screen.update(snapshot);
                        (sampled_at, error) = (Instant::now(), None);
                    }
                    Err(failure) => error = Some(failure.to_string()),
                },
            },
            _ = hangup.recv() => return Err(Failure::Signal(SIGHUP)),
            _ = quit.recv() => return Err(Failure::Signal(SIGQUIT)),
            _ = resize.recv() => {}
            () = tokio::time::sleep(REDRAW_INTERVAL) => {}
        }
    }
}

/// Fetches a sample every `interval` until `stopped` disconnects, and then logs out.
fn sample(
    mut console: Admin,
    interval: Duration,
    events: &Sender<Event>,
    stopped: &blocking::Receiver<()>,
) {
    while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
        if events.blocking_send(Event::Sample(Snapshot::fetch(&mut console).into())).is_err() {
            return;
        }
    }
}

fn read_keys(events: &Sender<Event>) {
    let mut decoder = Decoder::default();
    let bytes = std::io::stdin().lock().bytes().map_while(Result::ok);
    let _ = (bytes.filter_map(|byte| decoder.push(byte)))
        .try_for_each(|key| events.blocking_send(Event::Key(key)));
}
