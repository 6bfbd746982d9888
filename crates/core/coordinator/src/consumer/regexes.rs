//! Keeps the topics of a consumer group's regex subscriptions up to date.
//!
//! After topics are created or deleted, only their names are matched, unless the ACLs hid a matching topic
//! last time. All topics are also matched for a new regex, after a change of the ACLs, and every
//! `group.consumer.regex.refresh.interval.ms`, because the result depends on the heartbeat's principal.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_metadata::{Image, Revision, TopicNames};
use ottla_protocol::ids::{Monotonic, Now};

use super::regex_scan::{Scan, ScanContext};
use super::{ConsumerGroup, ResolvedRegexes, records};
use crate::counts::Preview;
use crate::machine::LogRecord;
use crate::pattern::{Alphabet, stored_subscription, whole_match};

/// The minimum interval at which metadata changes make a group resolve its regexes.
const RESOLVE_INTERVAL_MS: i64 = 1_000;

/// Whether a topic, given by name, is visible to the requester.
type TopicPredicate = dyn Fn(&str) -> bool + Send + Sync;

/// The progress of [`Resolver::prepare`] for one heartbeat.
#[derive(Clone, Default)]
pub(super) struct Preparation {
    /// The image of all scans, so that topic creations cannot prolong them. The next refresh catches up.
    image: Option<Arc<Image>>,
    scans: BTreeMap<ByteString, Scan>,
    /// Whether the heartbeat leaves a due refresh to a later one, rather than wait and risk its session.
    skips_refresh: bool,
}

/// The topics that a client is authorized to describe. The default allows all topics.
#[derive(Clone, Default)]
pub struct TopicFilter {
    predicate: Option<Arc<TopicPredicate>>,
    acls: Option<Revision>,
    pub(super) preparation: Preparation,
}

impl TopicFilter {
    /// Creates a filter that allows the topics for which `sees` returns true.
    pub fn new(sees: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { predicate: Some(Arc::new(sees)), ..Self::default() }
    }

    /// Names the ACLs that the filter applies. They can be older than those of the shard's image.
    #[must_use]
    pub fn with_acls(self, revision: Revision) -> Self {
        Self { acls: Some(revision), ..self }
    }

    fn sees(&self, topic: &str) -> bool {
        self.predicate.as_ref().is_none_or(|sees| sees(topic))
    }
}

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.predicate.is_some() { "TopicFilter(some)" } else { "TopicFilter(all)" })
    }
}

/// Closures cannot be compared, so any two filters with a predicate count as equal.
impl PartialEq for TopicFilter {
    fn eq(&self, other: &Self) -> bool {
        self.predicate.is_some() == other.predicate.is_some()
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
    pub(super) image: &'a Arc<Image>,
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

    /// Whether a heartbeat resolves the regexes in `used`. A sender without a regex may lack access to the topics
    /// that other members' regexes match, so it triggers no refresh.
    pub(super) fn resolves(&self, used: &Preview<'_>, sender_has_regex: bool) -> bool {
        (sender_has_regex && !self.filter.preparation.skips_refresh && self.is_due())
            || used.names().any(|text| !self.group.regexes.contains_key(text))
    }

    /// Does the matching for [`Self::resolve`] as long as `has_time` allows. Returns whether it is complete.
    pub(super) fn prepare(
        &self,
        used: &Preview<'_>,
        progress: &mut Preparation,
        has_time: &dyn Fn() -> bool,
    ) -> bool {
        if progress.image.is_none() && !has_time() {
            // No scan has begun. A refresh can be left to a later heartbeat, but a new regex must be resolved.
            let has_new_regex = self.resolves(used, false);
            progress.skips_refresh = !has_new_regex;
            return progress.skips_refresh;
        }
        let image = progress.image.get_or_insert_with(|| Arc::clone(self.image));
        used.names().all(|text| {
            let (scan, is_complete) = self.scan(image, text, progress.scans.remove(text), has_time);
            progress.scans.insert(text.clone(), scan);
            is_complete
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
        let Preparation { image, scans, .. } = &self.filter.preparation;
        let image = image.as_ref().unwrap_or(self.image);
        let mut has_denied = false;
        for text in used.names().collect::<BTreeSet<_>>() {
            let known = self.group.regexes.get(text);
            let (scan, _) = self.scan(image, text, scans.get(text).cloned(), &|| true);
            has_denied |= scan.has_denied;
            // A Kafka coordinator may have resolved a regex that exceeds the limits here.
            let topics = scan.finish().or_else(|| known.cloned()).unwrap_or_default();
            if known != Some(&topics) {
                let version = image.provenance().offset;
                to.push(records::regex(group_id, text, &topics, version, self.now.wall));
                regexes.to_mut().insert(text.clone(), topics);
            }
        }
        let at = self.now.monotonic;
        let scanned_at = self.reusable().map_or(at, |last| last.scanned_at);
        Resolution {
            names: image.topic_names(),
            acls: self.acls().clone(),
            at,
            scanned_at,
            has_denied,
        }
    }

    fn acls(&self) -> &Revision {
        self.filter.acls.as_ref().unwrap_or_else(|| self.image.acl_revision())
    }

    fn needs_scan(&self, last: &Resolution) -> bool {
        !last.acls.is_same(self.acls())
            || self.now.monotonic >= last.scanned_at.plus_millis(self.refresh_ms.into())
    }

    /// Returns the last resolution, if only the topics created or deleted since then can change its result.
    fn reusable(&self) -> Option<&Resolution> {
        self.group.resolution.as_deref().filter(|last| !last.has_denied && !self.needs_scan(last))
    }

    /// Continues the scan `started` of the regex `text`, or begins one. Also returns whether it is complete.
    fn scan(
        &self,
        image: &Image,
        text: &str,
        started: Option<Scan>,
        has_time: &dyn Fn() -> bool,
    ) -> (Scan, bool) {
        let earlier = self.reusable().zip(self.group.regexes.get(text));
        // A partial scan is valid only as long as the result that it builds on is reusable.
        let resumable = started.filter(|scan| scan.is_full || earlier.is_some());
        let mut scan = resumable.unwrap_or_else(|| match earlier {
            Some((last, known)) => Scan::since(image, &last.names, known),
            None => Scan::full(image),
        });
        let is_stored = self.group.subscriptions.regexes.get(text) > 0;
        let compile = || {
            if is_stored {
                stored_subscription(text)
            } else {
                whole_match(text, Alphabet::Ascii).ok()
            }
        };
        let is_complete = scan.advance(&ScanContext {
            compile: &compile,
            is_authorized: &|name| self.filter.sees(name),
            has_time,
        });
        (scan, is_complete)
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
