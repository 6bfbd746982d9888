//! Summarizes the subscriptions of a consumer group, and resolves them to topic ids.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_protocol::messages::ConsumerGroupMemberMetadataValue as Member;

use super::ResolvedRegexes;
use crate::counts::{Counts, Preview};

/// How many members use each topic name, regex and server-side assignor.
#[derive(Debug, Default)]
pub(super) struct Subscriptions<C = Counts> {
    pub(super) topics: C,
    pub(super) regexes: C,
    pub(super) assignors: C,
}

impl Subscriptions {
    pub(super) fn add(&mut self, member: &Member) {
        self.topics.add(&member.subscribed_topic_names);
        self.regexes.add(regex(member));
        self.assignors.add(&member.server_assignor);
    }

    pub(super) fn remove(&mut self, member: &Member) {
        self.topics.remove(&member.subscribed_topic_names);
        self.regexes.remove(regex(member));
        self.assignors.remove(&member.server_assignor);
    }

    /// Returns the counts without the members `removed`, and with the member `added`.
    pub(super) fn preview<'a>(
        &'a self,
        removed: &[&'a Member],
        added: Option<&'a Member>,
    ) -> Subscriptions<Preview<'a>> {
        let preview = |counts: &'a Counts, names: fn(&'a Member) -> &'a [ByteString]| {
            counts
                .preview(removed.iter().copied().flat_map(names), added.into_iter().flat_map(names))
        };
        Subscriptions {
            topics: preview(&self.topics, |member| &member.subscribed_topic_names),
            regexes: preview(&self.regexes, |member| {
                regex(member).map_or(&[], std::slice::from_ref)
            }),
            assignors: preview(&self.assignors, |member| member.server_assignor.as_slice()),
        }
    }
}

/// The member's subscribed regex, unless it is null or empty.
pub(crate) fn regex(member: &Member) -> Option<&ByteString> {
    member.subscribed_topic_regex.as_ref().filter(|text| !text.is_empty())
}

/// The names of all subscribed topics, including topics that do not exist.
pub(super) fn names<'a>(
    topics: &Preview<'a>,
    regexes: &'a ResolvedRegexes,
) -> BTreeSet<&'a ByteString> {
    topics.names().chain(regexes.values().flatten()).collect()
}

/// A member's subscribed topic names and regex.
type Subscribed<'a> = (&'a [ByteString], Option<&'a ByteString>);

/// Resolves subscriptions to topic ids, with one shared list for each distinct subscription.
pub(crate) struct TopicLists<'a> {
    image: &'a Image,
    regexes: &'a ResolvedRegexes,
    lists: BTreeMap<Subscribed<'a>, Rc<[Uuid]>>,
    /// How many partitions each topic has.
    pub(crate) partitions: BTreeMap<Uuid, i32>,
}

impl<'a> TopicLists<'a> {
    pub(crate) fn new(image: &'a Image, regexes: &'a ResolvedRegexes) -> Self {
        Self { image, regexes, lists: BTreeMap::new(), partitions: BTreeMap::new() }
    }

    pub(crate) fn of(&mut self, member: &'a Member) -> Rc<[Uuid]> {
        let key = (&*member.subscribed_topic_names, regex(member));
        if let Some(list) = self.lists.get(&key) {
            return Rc::clone(list);
        }
        let matched = key.1.and_then(|text| self.regexes.get(text)).into_iter().flatten();
        let topics = key.0.iter().chain(matched).filter_map(|name| self.image.topic(name));
        let mut ids = BTreeSet::new();
        for topic in topics {
            let count = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
            self.partitions.insert(topic.id, count);
            ids.insert(topic.id);
        }
        let list: Rc<[Uuid]> = ids.into_iter().collect();
        self.lists.insert(key, Rc::clone(&list));
        list
    }
}
