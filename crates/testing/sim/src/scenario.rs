//! Shows that a run has reached a scenario, by the message that a broker logs in it.
//!
//! Any change to the simulation or to the broker's scheduling changes what a seed does. `ottla-sim --find` then
//! searches for another seed that reaches the scenario.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::util::SubscriberInitExt;

/// Calls `run`. Returns its result, and those of `messages` that this thread has logged at any level from DEBUG on.
pub fn logged<T>(messages: &[String], run: impl FnOnce() -> T) -> (T, BTreeSet<String>) {
    let search = Arc::new(Search { messages: messages.to_vec(), found: Mutex::default() });
    let _subscriber = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::DEBUG)
        .without_time()
        .with_ansi(false)
        .with_writer(Arc::clone(&search))
        .finish()
        .set_default();
    let result = run();
    (result, std::mem::take(&mut *search.found.lock()))
}

/// Receives each log line in one write.
struct Search {
    messages: Vec<String>,
    found: Mutex<BTreeSet<String>>,
}

impl io::Write for &Search {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        self.found.lock().extend(self.messages.iter().filter(|it| text.contains(*it)).cloned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
