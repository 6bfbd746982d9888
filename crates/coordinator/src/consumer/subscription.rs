//! Resolves subscriptions by topic name and by regex, and hashes the subscribed topics' metadata
//! like Kafka's `Utils.computeGroupHash`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_metadata::{Image, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::messages::ConsumerGroupMemberMetadataValue;
use twox_hash::XxHash3_64;

use super::ResolvedRegexes;
use crate::pattern::stored_subscription;

/// Whether a topic, given by name, is visible to the requester.
type TopicPredicate = dyn Fn(&str) -> bool + Send + Sync;

/// The topics that a client is authorized to describe. The default allows all topics.
#[derive(Clone, Default)]
pub struct TopicFilter(Option<Arc<TopicPredicate>>);

impl TopicFilter {
    /// Creates a filter that allows the topics for which `sees` returns true.
    pub fn new(sees: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(sees)))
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

/// The member's subscribed regex, unless it is null or empty.
pub(crate) fn regex(member: &ConsumerGroupMemberMetadataValue) -> Option<&ByteString> {
    member.subscribed_topic_regex.as_ref().filter(|text| !text.is_empty())
}

/// The sorted names of the authorized topics that match the regex `text`; `None` if a stored
/// regex does not compile.
pub(crate) fn matching(image: &Image, text: &str, filter: &TopicFilter) -> Option<Vec<ByteString>> {
    let pattern = stored_subscription(text)?;
    let names = image.topics().map(|topic| &*topic.name);
    let mut names: Vec<ByteString> = names
        .filter(|name| pattern.is_match(name) && filter.sees(name))
        .map(ByteString::from)
        .collect();
    names.sort_unstable();
    Some(names)
}

/// The names of all subscribed topics, including topics that do not exist.
pub(crate) fn names<'a>(
    members: impl IntoIterator<Item = &'a ConsumerGroupMemberMetadataValue>,
    regexes: &'a ResolvedRegexes,
) -> BTreeSet<&'a ByteString> {
    let mut names = BTreeSet::new();
    // Most members have the same subscription, so skip a member whose topics equal those of the
    // previous member.
    let mut last: Option<&[ByteString]> = None;
    for member in members {
        if last != Some(&*member.subscribed_topic_names) {
            names.extend(&member.subscribed_topic_names);
            last = Some(&member.subscribed_topic_names);
        }
    }
    names.extend(regexes.values().flatten());
    names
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

    pub(crate) fn of(&mut self, member: &'a ConsumerGroupMemberMetadataValue) -> Rc<[Uuid]> {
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

/// Hashes the ids, partitions and replica racks of the topics, as Kafka does. A changed hash means
/// that the group needs a new target assignment.
pub(crate) fn metadata_hash(image: &Image, names: &BTreeSet<&ByteString>) -> i64 {
    if names.is_empty() {
        return 0;
    }
    let hashes = names.iter().map(|name| image.topic(name).map_or(0, |t| topic_hash(image, t)));
    let bytes: Vec<u8> = hashes.flat_map(i64::to_le_bytes).collect();
    XxHash3_64::oneshot(&bytes).cast_signed()
}

fn topic_hash(image: &Image, topic: &TopicImage) -> i64 {
    let mut bytes = vec![0_u8];
    let id = u128::from_be_bytes(topic.id.0);
    bytes.extend(((id >> 64) as u64).to_le_bytes());
    bytes.extend((id as u64).to_le_bytes());
    put_text(&mut bytes, &topic.name);
    put_number(&mut bytes, topic.partition_count());
    for (index, partition) in topic.partitions() {
        bytes.extend(index.0.to_le_bytes());
        let brokers = partition.replicas.iter().filter_map(|id| image.broker(*id));
        let mut racks: Vec<&str> = brokers.filter_map(|broker| broker.rack.as_deref()).collect();
        racks.sort_unstable();
        for rack in racks {
            put_number(&mut bytes, rack.encode_utf16().count());
            put_text(&mut bytes, rack);
        }
    }
    XxHash3_64::oneshot(&bytes).cast_signed()
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    put_number(bytes, text.encode_utf16().count());
}

fn put_number(bytes: &mut Vec<u8>, number: usize) {
    bytes.extend(i32::try_from(number).unwrap_or(i32::MAX).to_le_bytes());
}
