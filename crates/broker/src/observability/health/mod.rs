//! What keeps this node from doing what clients wait for: a bounded list that the log, `/readyz`,
//! `/metrics` and `ottla doctor` read.
//!
//! A [`HealthIssue`] has a [`Cause`] and a subject, such as a topic, a directory or a client's address. The
//! log names it when it begins and when it is over, however often it is met in between.

mod cause;
mod reports;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

pub use cause::Cause;
use ottla_protocol::ids::{Monotonic, Now, Timestamp};
use parking_lot::Mutex;

/// Most subjects of one cause; what is met beyond them is counted together.
const SUBJECTS_MAX: usize = 10;

/// The subject of what is counted together.
const OTHERS: &str = "others";

/// Most characters of a client's text in a sentence.
const TEXT_CHARS_MAX: usize = 80;

/// Something that does not work now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthIssue {
    /// What kind of trouble.
    pub cause: Cause,
    /// What or whom it concerns.
    pub subject: String,
    /// What happens, why, and what to do.
    pub sentence: String,
    /// When it was met first.
    pub since: Timestamp,
    /// How often clients met it.
    pub count: u64,
    last: Monotonic,
}

/// The troubles of a node.
#[derive(Debug, Default)]
pub struct HealthIssues {
    /// A bit for each cause that has any.
    causes: AtomicU32,
    current: Mutex<Register>,
}

impl HealthIssues {
    /// Notes that something did not work. `sentence` is asked for if it is new, and logged then.
    pub(crate) fn record(
        &self,
        cause: Cause,
        subject: &str,
        now: Now,
        sentence: impl FnOnce() -> String,
    ) {
        self.note((cause, subject), (1, now), sentence);
    }

    /// Notes that something does not work though no client met it just now.
    pub(crate) fn raise(
        &self,
        cause: Cause,
        subject: &str,
        now: Now,
        sentence: impl FnOnce() -> String,
    ) {
        self.note((cause, subject), (0, now), sentence);
    }

    /// The same for what may have another sentence by now: that is told again.
    pub(crate) fn raise_or_replace(&self, cause: Cause, subject: &str, now: Now, sentence: String) {
        if self.message(cause, subject).is_some_and(|known| known != sentence) {
            self.current.lock().0.remove(&(cause, subject.to_owned()));
        }
        self.raise(cause, subject, now, || sentence);
    }

    fn note(
        &self,
        (cause, subject): (Cause, &str),
        (cases, now): (u64, Now),
        sentence: impl FnOnce() -> String,
    ) {
        let mut current = self.current.lock();
        let begun = current.note((cause, subject), (cases, now), sentence);
        self.note_causes(&current);
        drop(current);
        if let Some(sentence) = begun {
            match cause {
                // Its partitions say so when they take it offline.
                Cause::DirectoryOffline => {}
                cause => tracing::warn!(trouble = cause.name(), "{sentence}"),
            }
        }
    }

    /// Whether there is trouble of this cause; costs one load.
    pub(crate) fn has(&self, cause: Cause) -> bool {
        self.causes.load(Ordering::Relaxed) & cause.bit() != 0
    }

    /// The sentence of a trouble, if there is one.
    pub(crate) fn message(&self, cause: Cause, subject: &str) -> Option<String> {
        if !self.has(cause) {
            return None;
        }
        let current = self.current.lock();
        current.0.get(&(cause, subject.to_owned())).map(|trouble| trouble.sentence.clone())
    }

    /// Ends the troubles that `is_over` says are over, and those that were not met for as long as
    /// their cause says.
    pub(crate) fn resolve(&self, now: Now, is_over: impl Fn(&HealthIssue) -> bool) {
        if self.causes.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut current = self.current.lock();
        let ended = current.end(now, is_over);
        self.note_causes(&current);
        drop(current);
        for trouble in ended {
            let minutes = now.wall.0.saturating_sub(trouble.since.0) / 60_000;
            let (cause, subject, count) = (trouble.cause.name(), trouble.subject, trouble.count);
            tracing::info!(
                trouble = cause,
                count,
                minutes,
                "health issue resolved: {}",
                printable(&subject)
            );
        }
    }

    /// All of them, the gravest first.
    #[must_use]
    pub fn all(&self) -> Vec<HealthIssue> {
        self.current.lock().0.values().cloned().collect()
    }

    fn note_causes(&self, current: &Register) {
        let bits = current.0.keys().fold(0, |bits, (cause, _)| bits | cause.bit());
        self.causes.store(bits, Ordering::Relaxed);
    }
}

/// The decisions, without lock and log.
#[derive(Debug, Default)]
struct Register(BTreeMap<(Cause, String), HealthIssue>);

impl Register {
    /// Returns the sentence if the trouble is new.
    fn note(
        &mut self,
        (cause, subject): (Cause, &str),
        (cases, now): (u64, Now),
        sentence: impl FnOnce() -> String,
    ) -> Option<String> {
        let mut key = (cause, subject.to_owned());
        let is_known = self.0.contains_key(&key);
        let subjects = self.0.keys().filter(|(other, _)| *other == cause).count();
        let is_full = !is_known && subjects >= SUBJECTS_MAX;
        if is_full {
            key.1 = OTHERS.to_owned();
        }
        if let Some(known) = self.0.get_mut(&key) {
            known.count += cases;
            known.last = now.monotonic;
            return None;
        }
        let sentence = match is_full {
            true => format!(
                "more than {SUBJECTS_MAX} health issues have this cause; further ones are only \
                 counted"
            ),
            false => sentence(),
        };
        let trouble = HealthIssue {
            cause,
            subject: key.1.clone(),
            sentence: sentence.clone(),
            since: now.wall,
            count: cases,
            last: now.monotonic,
        };
        self.0.insert(key, trouble);
        Some(sentence)
    }

    fn end(&mut self, now: Now, is_over: impl Fn(&HealthIssue) -> bool) -> Vec<HealthIssue> {
        let ends = |trouble: &HealthIssue| {
            let quiet = trouble.cause.quiet_ms().is_some_and(|ms| trouble.is_quiet(ms, now));
            quiet || is_over(trouble)
        };
        self.0.extract_if(.., |_, trouble| ends(trouble)).map(|(_, trouble)| trouble).collect()
    }
}

impl HealthIssue {
    /// Whether clients are kept from working: `ottla doctor` fails then. A coordinator's topic that nobody
    /// asked for yet is only a warning.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        self.cause.is_critical() && (self.cause != Cause::CoordinatorTopic || self.count > 0)
    }

    /// Whether it was not met for so many milliseconds.
    pub(crate) fn is_quiet(&self, millis: i64, now: Now) -> bool {
        now.monotonic >= self.last.plus_millis(millis)
    }
}

/// Somebody's text as it may stand in a line of the log: short, quoted, nothing but visible characters.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", printable(text))
}

pub(crate) fn printable(text: &str) -> String {
    let mut shown: String =
        text.chars().take(TEXT_CHARS_MAX).flat_map(char::escape_debug).collect();
    if text.chars().nth(TEXT_CHARS_MAX).is_some() {
        shown.push('…');
    }
    shown
}

/// How often, in milliseconds.
pub(crate) const HEALTH_CHECK_INTERVAL_MS: i64 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Now {
        let wall = Timestamp(1_000_000 + i64::try_from(seconds).unwrap() * 1000);
        Now { monotonic: Monotonic(seconds * 1_000_000), wall }
    }

    #[test]
    fn a_trouble_is_told_when_it_begins_and_counted_afterwards() {
        let mut register = Register::default();
        let disk = (Cause::DiskFull, "/data");
        assert_eq!(register.note(disk, (1, at(0)), || "full".into()), Some("full".into()));
        assert_eq!(register.note(disk, (1, at(1)), || unreachable!()), None);
        assert_eq!(
            register.note((disk.0, "/more"), (1, at(1)), || "too".into()),
            Some("too".into())
        );
        assert!(register.end(at(100_000), |_| false).is_empty(), "a full disk ends by itself");
        let ended = register.end(at(2), |trouble| trouble.subject == "/data");
        assert_eq!((ended.len(), ended[0].count, ended[0].since), (1, 2, at(0).wall));
        assert_eq!(register.note(disk, (1, at(3)), || "again".into()), Some("again".into()));
    }

    #[test]
    fn what_clients_do_is_over_when_they_stop() {
        let mut register = Register::default();
        let client = (Cause::Version, "Produce v0 from 10.0.0.1");
        let quiet = u64::try_from(Cause::Version.quiet_ms().unwrap() / 1000).unwrap();
        register.note(client, (1, at(0)), String::new);
        register.note(client, (1, at(5)), String::new);
        assert!(register.end(at(quiet + 4), |_| false).is_empty());
        assert_eq!(register.end(at(quiet + 5), |_| false).len(), 1);
    }

    #[test]
    fn a_thousand_subjects_are_a_bounded_list() {
        let mut register = Register::default();
        let told = (0..1000).filter(|number| {
            let subject = (Cause::Protocol, &*number.to_string());
            register.note(subject, (1, at(0)), || "TLS".into()).is_some()
        });
        assert_eq!(told.count(), SUBJECTS_MAX + 1);
        let others = &register.0[&(Cause::Protocol, OTHERS.to_owned())];
        assert_eq!((register.0.len(), others.count), (SUBJECTS_MAX + 1, 990));
        assert!(
            register.note((Cause::Version, "x"), (1, at(0)), String::new).is_some(),
            "another cause"
        );
    }

    #[test]
    fn a_clients_text_stays_text() {
        assert_eq!(quoted("a\n\u{1b}[31m\"b\u{202e}"), "\"a\\n\\u{1b}[31m\\\"b\\u{202e}\"");
        assert_eq!(quoted(&"é".repeat(81)).chars().count(), 83);
    }
}
