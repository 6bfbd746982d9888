//! Keeps the topics of a consumer group's regex subscriptions up to date.
//!
//! After topics are created or deleted, only their names are matched, unless the ACLs hid a matching topic
//! last time. All topics are also matched for a new regex, after a change of the ACLs, and every
//! `group.consumer.regex.refresh.interval.ms`, because the result depends on the heartbeat's principal.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_metadata::{Image, Revision, TopicNames};
use ottla_protocol::ids::{Monotonic, Now};

use super::{ConsumerGroup, ResolvedRegexes, records};
use crate::counts::Preview;
use crate::machine::LogRecord;
use crate::pattern::stored_subscription;

/// The default of `group.consumer.regex.refresh.interval.ms`.
pub(crate) const REGEX_REFRESH_MS: i32 = 600_000;
/// The minimum interval at which metadata changes make a group resolve its regexes.
const RESOLVE_INTERVAL_MS: i64 = 1_000;

/// Whether a topic, given by name, is visible to the requester.
type TopicPredicate = dyn Fn(&str) -> bool + Send + Sync;

/// The topics that a client is authorized to describe. The default allows all topics.
#[derive(Clone, Default)]
pub struct TopicFilter(Option<Arc<TopicPredicate>>, Option<Revision>);

impl TopicFilter {
    /// Creates a filter that allows the topics for which `sees` returns true.
    pub fn new(sees: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(sees)), None)
    }

    /// Names the ACLs that the filter applies. They can be older than those of the shard's image.
    #[doc(hidden)]
    #[must_use]
    pub fn with_acls(self, revision: Revision) -> Self {
        Self(self.0, Some(revision))
    }

    fn sees(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|sees| sees(topic))
    }
}

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "TopicFilter(some)" } else { "TopicFilter(all)" })
    }
}

/// Closures cannot be compared, so any two filters with a predicate count as equal.
impl PartialEq for TopicFilter {
    fn eq(&self, other: &Self) -> bool {
        self.0.is_some() == other.0.is_some()
    }
}

/// The metadata against which a group's regexes were last resolved. It is not persisted.
#[derive(Debug)]
pub(super) struct Resolution {
    names: TopicNames,
    acls: Revision,
    at: Monotonic,
    /// The time at which all topics were last matched.
    scanned_at: Monotonic,
    /// Whether the sender could not describe a matching topic. The next sender may have other ACLs.
    has_denied: bool,
}

impl Resolution {
    /// Makes the group match all topics again once [`RESOLVE_INTERVAL_MS`] has passed.
    pub(super) fn invalidate(&mut self) {
        self.acls = Revision::default();
    }
}

/// Resolves a group's regexes with the ACLs of a heartbeat's sender.
pub(super) struct Resolver<'a> {
    pub(super) group: &'a ConsumerGroup,
    pub(super) image: &'a Image,
    pub(super) filter: &'a TopicFilter,
    pub(super) refresh_ms: i32,
    pub(super) now: Now,
}

impl Resolver<'_> {
    /// Whether the known regexes should be resolved again now.
    pub(super) fn is_due(&self) -> bool {
        self.group.resolution.as_ref().is_none_or(|last| {
            self.now.monotonic >= last.at.plus_millis(RESOLVE_INTERVAL_MS)
                && (self.needs_scan(last) || !self.image.has_topic_names(&last.names))
        })
    }

    /// Resolves the regexes in `used`. Stores each result that is new in `regexes`, and its record in `to`.
    pub(super) fn resolve(
        &self,
        group_id: &ByteString,
        used: &Preview<'_>,
        regexes: &mut Cow<'_, ResolvedRegexes>,
        to: &mut Vec<LogRecord>,
    ) -> Resolution {
        let last = self
            .group
            .resolution
            .as_deref()
            .filter(|last| !last.has_denied && !self.needs_scan(last));
        let changed: Option<BTreeSet<&str>> =
            last.map(|last| self.image.topic_names_changed(&last.names).collect());
        let mut has_denied = false;
        for text in used.names().collect::<BTreeSet<_>>() {
            let known = self.group.regexes.get(text);
            let topics = match known.zip(changed.as_ref()) {
                Some((_, changed)) if changed.is_empty() => continue,
                Some((known, changed)) => {
                    let kept = known.iter().filter(|name| !changed.contains(&***name));
                    let created =
                        changed.iter().copied().filter(|name| self.image.topic(name).is_some());
                    self.add_matching(kept.cloned().collect(), text, created, &mut has_denied)
                }
                None => self.add_matching(
                    Vec::new(),
                    text,
                    self.image.topics().map(|topic| &*topic.name),
                    &mut has_denied,
                ),
            };
            // A Kafka coordinator may have resolved a regex that exceeds the limits here.
            let topics = topics.or_else(|| known.cloned()).unwrap_or_default();
            if known != Some(&topics) {
                let version = self.image.provenance().offset;
                to.push(records::regex(group_id, text, &topics, version, self.now.wall));
                regexes.to_mut().insert(text.clone(), topics);
            }
        }
        let at = self.now.monotonic;
        let scanned_at = last.map_or(at, |last| last.scanned_at);
        Resolution {
            names: self.image.topic_names(),
            acls: self.acls().clone(),
            at,
            scanned_at,
            has_denied,
        }
    }

    fn acls(&self) -> &Revision {
        self.filter.1.as_ref().unwrap_or_else(|| self.image.acl_revision())
    }

    fn needs_scan(&self, last: &Resolution) -> bool {
        !last.acls.is_same(self.acls())
            || self.now.monotonic >= last.scanned_at.plus_millis(self.refresh_ms.into())
    }

    /// Returns `topics` and the authorized `candidates` that match the regex `text`, sorted; `None` if
    /// a stored regex does not compile.
    fn add_matching<'n>(
        &self,
        mut topics: Vec<ByteString>,
        text: &str,
        candidates: impl Iterator<Item = &'n str>,
        has_denied: &mut bool,
    ) -> Option<Vec<ByteString>> {
        let pattern = stored_subscription(text)?;
        for name in candidates.filter(|name| pattern.is_match(name)) {
            if self.filter.sees(name) {
                topics.push(name.into());
            } else {
                *has_denied = true;
            }
        }
        topics.sort_unstable();
        Some(topics)
    }
}

impl ConsumerGroup {
    /// Returns the resolved regexes that are in `used`, and adds the tombstones of the others to `to`.
    /// The result is borrowed if nothing changes.
    pub(super) fn used_regexes(
        &self,
        group_id: &ByteString,
        used: &Preview<'_>,
        to: &mut Vec<LogRecord>,
    ) -> Cow<'_, ResolvedRegexes> {
        let mut regexes = Cow::Borrowed(&self.regexes);
        for text in self.regexes.keys().filter(|text| !used.contains(text)) {
            to.push(records::regex_tombstone(group_id, text));
            regexes.to_mut().remove(text);
        }
        regexes
    }
}
