//! Progress bars for long operations, shown only on a terminal.

use std::io::IsTerminal;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// A progress bar on standard error, hidden unless that is a terminal.
#[derive(Debug)]
pub(crate) struct Progress(ProgressBar);

impl Progress {
    pub(crate) fn none() -> Self {
        Self(ProgressBar::hidden())
    }

    /// A bar that counts bytes.
    pub(crate) fn of_bytes(total: u64) -> Self {
        Self::new(total, "{wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}")
    }

    /// A bar that counts items, hidden if standard output is also a terminal.
    pub(crate) fn of_count(total: u64) -> Self {
        if std::io::stdout().is_terminal() {
            Self::none()
        } else {
            Self::new(total, "{wide_bar} {human_pos}/{human_len} {per_sec} {eta}")
        }
    }

    /// A bar that counts in-sync replicas, for commands that print nothing while they wait.
    pub(crate) fn of_replicas(total: u64) -> Self {
        Self::new(total, "{wide_bar} {human_pos}/{human_len} replicas in sync")
    }

    /// A bar that counts remote segments, for commands that print nothing meanwhile.
    pub(crate) fn of_segments(total: u64) -> Self {
        Self::new(total, "{wide_bar} {human_pos}/{human_len} segments {eta}")
    }

    fn new(total: u64, form: &str) -> Self {
        if !std::io::stderr().is_terminal() {
            return Self::none();
        }
        let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr());
        match ProgressStyle::with_template(form) {
            Ok(style) => bar.set_style(style),
            Err(error) => debug_assert!(false, "{error}"),
        }
        Self(bar)
    }

    /// A bar for standard input, hidden unless that is a regular file with a known size.
    pub(crate) fn of_input() -> Self {
        let stat = rustix::fs::fstat(std::io::stdin()).ok();
        let regular =
            stat.filter(|stat| rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file());
        regular
            .and_then(|stat| u64::try_from(stat.st_size).ok())
            .map_or_else(Self::none, Self::of_bytes)
    }

    /// Sets the amount of work done so far.
    pub(crate) fn set(&mut self, done: u64) {
        self.0.set_position(done);
    }

    /// Advances the progress by `done`.
    pub(crate) fn add(&mut self, done: u64) {
        self.0.inc(done);
    }

    pub(crate) fn finish(&mut self) {
        self.0.finish_and_clear();
    }
}
