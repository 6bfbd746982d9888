//! The rebalances, removed members and expired offsets that a group coordinator shard reports for the broker's log.
//!
//! A classic group changes in memory and reports its events itself. All other events derive from the records that
//! a loaded shard replays, so neither a failed append nor loading reports any.

mod observer;

use std::fmt::{self, Display};

use bytestring::ByteString;

pub(crate) use self::observer::Observer;
use crate::type_conflicts::GroupType;

/// The length at which a line truncates a client's text. It keeps the UUID that ends a typical member id.
const TEXT_CHARS_MAX: usize = 200;

/// Something that happened to a group. It displays as a log line, with the clients' text escaped and truncated.
#[derive(Debug, Clone)]
pub struct GroupEvent {
    group: ByteString,
    group_type: GroupType,
    what: What,
}

/// The category of a [`GroupEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupEventKind {
    /// A rebalance has started or completed.
    Rebalance,
    /// A member was removed.
    Removal,
    /// Committed offsets or an unused group were deleted.
    Expiration,
}

/// A member and its client.
#[derive(Debug, Clone)]
pub(crate) struct MemberName {
    pub(crate) id: ByteString,
    pub(crate) instance: Option<ByteString>,
    pub(crate) client_id: ByteString,
    pub(crate) client_host: ByteString,
}

/// Why a rebalance starts.
#[derive(Debug, Clone)]
pub(crate) enum Trigger {
    /// A member joined, with the reason that its client gave.
    Joined(MemberName, Option<ByteString>),
    /// A classic group's member rejoined, with the reason that its client gave.
    Rejoined(MemberName, Option<ByteString>),
    Updated(MemberName),
    Left(MemberName),
    /// Members were removed, each with its own event.
    Removal,
    Metadata,
    Loaded,
    Downgraded,
    FailedAssignment,
}

/// Why a member is removed.
#[derive(Debug, Clone)]
pub(crate) enum Removal {
    SessionTimeout(i32),
    /// The member missed a step of a rebalance, which reads like "rejoin", within its rebalance timeout.
    RebalanceTimeout(&'static str, i32),
    /// A new member waited this long for its first JoinGroup response.
    JoinTimeout(i32),
    /// A LeaveGroup request of the member or an administrator, with the reason that it gave.
    LeaveGroup(Option<ByteString>),
    Replaced,
    GroupSize(usize),
}

#[derive(Debug, Clone)]
pub(crate) enum What {
    /// `epoch` is the generation or group epoch that the group leaves.
    RebalanceStarted {
        epoch: i32,
        trigger: Trigger,
    },
    RebalanceCompleted {
        epoch: i32,
        members: usize,
    },
    MemberRemoved(MemberName, Removal),
    PendingMemberExpired(ByteString),
    OffsetsExpired {
        topic: ByteString,
        partitions: usize,
        is_topic_deleted: bool,
    },
    GroupExpired,
}

/// A client's text: quoted, escaped and truncated.
struct Quoted<'a>(&'a str);

/// The reason that a client gave, if any, as the end of a line.
struct ClientReason<'a>(&'a Option<ByteString>);

impl GroupEvent {
    /// Returns the id of the group.
    #[must_use]
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Returns the category of the event.
    #[must_use]
    pub fn kind(&self) -> GroupEventKind {
        match self.what {
            What::RebalanceStarted { .. } | What::RebalanceCompleted { .. } => {
                GroupEventKind::Rebalance
            }
            What::MemberRemoved(..) | What::PendingMemberExpired(_) => GroupEventKind::Removal,
            What::OffsetsExpired { .. } | What::GroupExpired => GroupEventKind::Expiration,
        }
    }
}

impl Display for GroupEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (group_type, unit) = match self.group_type {
            GroupType::Classic => ("classic", "generation"),
            GroupType::Consumer => ("consumer", "epoch"),
            GroupType::Streams => ("streams", "epoch"),
            GroupType::Share => ("share", "epoch"),
        };
        write!(f, "{group_type} group {}: ", Quoted(&self.group))?;
        match &self.what {
            What::RebalanceStarted { epoch, trigger } => {
                write!(f, "rebalance started after {unit} {epoch}: {trigger}")
            }
            What::RebalanceCompleted { epoch, members } => {
                write!(f, "rebalance completed: {unit} {epoch} has {members} member")?;
                f.write_str(plural(*members))
            }
            What::MemberRemoved(member, reason) => write!(f, "removed {member}: {reason}"),
            What::PendingMemberExpired(id) => write!(
                f,
                "removed pending member {}: it did not join with that id within its session timeout",
                Quoted(id)
            ),
            What::OffsetsExpired { topic, partitions, is_topic_deleted } => write!(
                f,
                "deleted the committed offsets of {partitions} partition{} of topic {}: {}",
                plural(*partitions),
                Quoted(topic),
                if *is_topic_deleted {
                    "the topic was deleted"
                } else {
                    "they expired (offsets.retention.minutes)"
                }
            ),
            What::GroupExpired => {
                f.write_str("deleted the group: it has no members and no offsets")
            }
        }
    }
}

impl Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} (", Quoted(&self.id))?;
        if let Some(instance) = &self.instance {
            write!(f, "instance {}, ", Quoted(instance))?;
        }
        let host = self.client_host.trim_start_matches('/');
        write!(f, "client {} at {})", Quoted(&self.client_id), host.escape_debug())
    }
}

impl Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joined(member, reason) => write!(f, "{member} joined{}", ClientReason(reason)),
            Self::Rejoined(member, reason) => {
                write!(f, "{member} rejoined{}", ClientReason(reason))
            }
            Self::Updated(member) => write!(f, "{member} changed its subscription or metadata"),
            Self::Left(member) => write!(f, "{member} left"),
            Self::Removal => f.write_str("a member was removed"),
            Self::Metadata => f.write_str("its topics, their partitions or its settings changed"),
            Self::Loaded => f.write_str(
                "it was loaded without a leader, or with more than group.max.size members",
            ),
            Self::Downgraded => f.write_str("its last member with the consumer protocol is gone"),
            Self::FailedAssignment => f.write_str("the coordinator failed to store the assignment"),
        }
    }
}

impl Display for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SessionTimeout(ms) => {
                write!(f, "it sent no heartbeat within the session timeout of {ms} ms")
            }
            Self::RebalanceTimeout(step, ms) => write!(
                f,
                "it did not {step} within the rebalance timeout of {ms} ms (max.poll.interval.ms)"
            ),
            Self::JoinTimeout(ms) => write!(f, "its first JoinGroup has waited for {ms} ms"),
            Self::LeaveGroup(reason) => {
                write!(f, "a LeaveGroup request named it{}", ClientReason(reason))
            }
            Self::Replaced => f.write_str("another member joined with its group.instance.id"),
            Self::GroupSize(size_max) => {
                write!(f, "the group has reached group.max.size={size_max}")
            }
        }
    }
}

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut chars = self.0.chars();
        let shown: String = chars.by_ref().take(TEXT_CHARS_MAX).collect();
        let rest = if chars.next().is_some() { "…" } else { "" };
        write!(f, "{:?}", shown + rest)
    }
}

impl Display for ClientReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_deref() {
            None | Some("") => Ok(()),
            Some(reason) => write!(f, "; the client's reason is {}", Quoted(reason)),
        }
    }
}

const fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
