//! Matches one regex against the topic names of an image. A scan can pause after any name.

use std::collections::BTreeSet;

use bytestring::ByteString;
use ottla_metadata::{Image, TopicNames};
use regex::Regex;

#[derive(Clone)]
pub(super) struct Scan {
    pending: Vec<ByteString>,
    /// Kept only during a pause, because it can take megabytes.
    pattern: Option<Regex>,
    /// The authorized matches; `None` if the regex does not compile.
    topics: Option<Vec<ByteString>>,
    /// Whether the scan relies on no earlier result.
    pub(super) is_full: bool,
    /// Whether a matching topic was not authorized.
    pub(super) has_denied: bool,
}

pub(super) struct ScanContext<'a> {
    pub(super) compile: &'a dyn Fn() -> Option<Regex>,
    pub(super) is_authorized: &'a dyn Fn(&str) -> bool,
    pub(super) has_time: &'a dyn Fn() -> bool,
}

impl Scan {
    pub(super) fn full(image: &Image) -> Self {
        let pending = image.topics().map(|topic| ByteString::from(&*topic.name)).collect();
        Self { pending, pattern: None, topics: Some(Vec::new()), is_full: true, has_denied: false }
    }

    /// Continues from `known`, the result for the topics in `before`.
    pub(super) fn since(image: &Image, before: &TopicNames, known: &[ByteString]) -> Self {
        let changed: BTreeSet<&str> = image.topic_names_changed(before).collect();
        let kept = known.iter().filter(|name| !changed.contains(&***name)).cloned().collect();
        let created = changed.into_iter().filter(|name| image.topic(name).is_some());
        let pending = created.map(ByteString::from).collect();
        Self { pending, pattern: None, topics: Some(kept), is_full: false, has_denied: false }
    }

    /// Returns the authorized matches, sorted; `None` if the regex does not compile.
    pub(super) fn finish(self) -> Option<Vec<ByteString>> {
        let mut topics = self.topics?;
        topics.sort_unstable();
        Some(topics)
    }

    /// Returns whether the scan is complete.
    pub(super) fn advance(&mut self, ctx: &ScanContext<'_>) -> bool {
        while let (Some(name), Some(topics)) = (self.pending.last(), &mut self.topics) {
            if !(ctx.has_time)() {
                return false;
            }
            self.pattern = self.pattern.take().or_else(ctx.compile);
            match &self.pattern {
                None => self.topics = None,
                Some(pattern) if !pattern.is_match(name) => {}
                Some(_) if (ctx.is_authorized)(name) => topics.push(name.clone()),
                Some(_) => self.has_denied = true,
            }
            self.pending.pop();
        }
        (self.pending, self.pattern) = (Vec::new(), None);
        true
    }
}
