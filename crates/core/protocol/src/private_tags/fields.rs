//! The private fields that consist of a few plain values. Each holds its values in the declared order, big-endian.

use std::net::IpAddr;

use super::PrivateField;
use crate::ids::{LeaderEpoch, Offset};

/// The encoding of a number that has no value.
const ABSENT: i64 = -1;

/// In AlterPartition: asks the controller to fence the earlier copies of a retried request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FenceDuplicates;

impl PrivateField for FenceDuplicates {
    const TAG: u32 = super::FENCE_DUPLICATES;

    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(_data: &[u8]) -> Option<Self> {
        Some(Self)
    }
}

/// In a partition's entry of ListOffsets: offsets in the request, and in the response a timestamp for each, or -1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordTimes(pub Vec<i64>);

impl RecordTimes {
    /// The most offsets that a broker looks up for one request. Decoding ignores further numbers.
    pub const COUNT_MAX: usize = 100_000;
}

impl PrivateField for RecordTimes {
    const TAG: u32 = super::RECORD_TIMES;

    fn encode(&self) -> Vec<u8> {
        encode_numbers(&self.0)
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let numbers = data.as_chunks().0.iter().take(Self::COUNT_MAX);
        Some(Self(numbers.copied().map(i64::from_be_bytes).collect()))
    }
}

/// In DescribeLogDirs: a request with the empty field gets this one in the entry of each tiered partition that the broker leads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemoteStatus {
    /// The first offset on the local disk.
    pub local_start_offset: i64,
    /// The last offset in remote storage, or -1.
    pub highest_remote_offset: i64,
    /// The size of the readable remote segments, before compression.
    pub bytes: u64,
    /// The number of remote segments, including those that are being copied or deleted.
    pub segments: u64,
    /// The size of the segments that wait for their upload.
    pub copy_lag_bytes: u64,
    /// The number of those segments.
    pub copy_lag_segments: u64,
}

impl PrivateField for RemoteStatus {
    const TAG: u32 = super::REMOTE_STATUS;

    fn encode(&self) -> Vec<u8> {
        encode_numbers(&[
            self.local_start_offset,
            self.highest_remote_offset,
            self.bytes.cast_signed(),
            self.segments.cast_signed(),
            self.copy_lag_bytes.cast_signed(),
            self.copy_lag_segments.cast_signed(),
        ])
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let [
            local_start_offset,
            highest_remote_offset,
            bytes,
            segments,
            copy_lag_bytes,
            copy_lag_segments,
        ] = first_numbers(data)?;
        Some(Self {
            local_start_offset,
            highest_remote_offset,
            bytes: bytes.cast_unsigned(),
            segments: segments.cast_unsigned(),
            copy_lag_bytes: copy_lag_bytes.cast_unsigned(),
            copy_lag_segments: copy_lag_segments.cast_unsigned(),
        })
    }
}

/// In a fetch of the metadata log: identifies the fetcher's last batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastBatch {
    /// The batch's checksum.
    pub crc: u32,
}

impl PrivateField for LastBatch {
    const TAG: u32 = super::LAST_BATCH;

    fn encode(&self) -> Vec<u8> {
        self.crc.to_be_bytes().to_vec()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        Some(Self { crc: u32::from_be_bytes(*data.first_chunk()?) })
    }
}

/// In a partition's entry of the ListOffsets response to a follower: the offset from which remote storage may hold
/// retained records, if damage may have raised the listed log start offset above it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReleasedEnd(pub Offset);

impl PrivateField for ReleasedEnd {
    const TAG: u32 = super::RELEASED_END;

    fn encode(&self) -> Vec<u8> {
        let Self(offset) = self;
        encode_numbers(&[offset.0])
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let [offset] = first_numbers(data)?;
        Some(Self(Offset(offset)))
    }
}

/// In a partition's entry of Produce, after its append condition: the log start offset of a mirror topic's source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorLogStart(pub Offset);

impl PrivateField for MirrorLogStart {
    const TAG: u32 = super::MIRROR_LOG_START;

    fn encode(&self) -> Vec<u8> {
        let Self(offset) = self;
        encode_numbers(&[offset.0])
    }

    fn decode(data: &[u8]) -> Option<Self> {
        // A later release cannot append to this field: a broker rejects any size but 8 bytes with INVALID_REQUEST.
        Some(Self(Offset(i64::from_be_bytes(data.try_into().ok()?))))
    }
}

/// In DescribeUserScramCredentials: a request with the empty field and one user gets this one in the user's entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherCredentials {
    /// The number of the user's delegation tokens.
    pub tokens: u32,
    /// The listeners of the responding node that have a PLAIN password for the user. Commas separate them on the wire.
    pub plain_listeners: Vec<String>,
}

impl PrivateField for OtherCredentials {
    const TAG: u32 = super::OTHER_CREDENTIALS;

    fn encode(&self) -> Vec<u8> {
        [&self.tokens.to_be_bytes(), self.plain_listeners.join(",").as_bytes()].concat()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let (tokens, listeners) = data.split_first_chunk()?;
        let listeners = String::from_utf8_lossy(listeners);
        Some(Self {
            tokens: u32::from_be_bytes(*tokens),
            plain_listeners: listeners.split_terminator(',').map(str::to_owned).collect(),
        })
    }
}

/// At the top level of a response with [`OtherCredentials`]: the ids of all nodes that have a SASL listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslNodes(pub Vec<i32>);

impl PrivateField for SaslNodes {
    // This field can share the tag of `OtherCredentials`, which is at another level of the response.
    const TAG: u32 = super::OTHER_CREDENTIALS;

    fn encode(&self) -> Vec<u8> {
        self.0.iter().flat_map(|id| id.to_be_bytes()).collect()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        Some(Self(data.as_chunks().0.iter().copied().map(i32::from_be_bytes).collect()))
    }
}

/// Beside [`OtherCredentials`]: the responding node authenticates to other nodes with this user's SCRAM credential. The
/// field has no content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeUser;

impl PrivateField for NodeUser {
    const TAG: u32 = super::NODE_USER;

    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(_: &[u8]) -> Option<Self> {
        Some(Self)
    }
}

/// In DescribeAcls: a request with the empty field gets what the authorizer considers besides the ACLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclCaller {
    /// Whether the client is in `super.users`.
    pub is_super_user: bool,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// The client's address.
    pub host: IpAddr,
    /// The client's principal.
    pub principal: String,
}

impl PrivateField for AclCaller {
    const TAG: u32 = super::ACL_CALLER;

    fn encode(&self) -> Vec<u8> {
        let flags = [u8::from(self.is_super_user), u8::from(self.allows_without_acl)];
        [&flags, format!("{} {}", self.host, self.principal).as_bytes()].concat()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let ([is_super_user, allows_without_acl], text) = data.split_first_chunk()?;
        let (host, principal) = str::from_utf8(text).ok()?.split_once(' ')?;
        Some(Self {
            is_super_user: *is_super_user != 0,
            allows_without_acl: *allows_without_acl != 0,
            host: host.parse().ok()?,
            principal: principal.to_owned(),
        })
    }
}

/// In OffsetFetch: a group's entry with the empty field gets this one with each committed offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetAge {
    /// The time for which the offset has had its value.
    pub age_ms: i64,
    /// The offset's recent progress, in thousandths of an offset per second.
    pub rate: i64,
}

impl PrivateField for OffsetAge {
    const TAG: u32 = super::OFFSET_AGE;

    fn encode(&self) -> Vec<u8> {
        encode_numbers(&[self.age_ms, self.rate])
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let [age_ms, rate] = first_numbers(data)?;
        Some(Self { age_ms, rate })
    }
}

/// In a partition's entry of ReadShareGroupState: the log's last leader epochs with their start offsets, oldest first.
///
/// The empty field in WriteShareGroupState, and in the stored state, says that the state's leader epoch is not older than its
/// records. An earlier release keeps the epoch in which it has loaded the state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EpochStarts(pub Vec<(LeaderEpoch, Offset)>);

impl EpochStarts {
    /// The most epochs in the field.
    pub const MAX: usize = 16;
}

impl PrivateField for EpochStarts {
    const TAG: u32 = super::EPOCH_STARTS;

    fn encode(&self) -> Vec<u8> {
        self.0
            .iter()
            .flat_map(|(epoch, start)| encode_numbers(&[epoch.0.into(), start.0]))
            .collect()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let entries = data.chunks(2 * size_of::<i64>()).take(Self::MAX).map(|entry| {
            let [epoch, start] = first_numbers(entry)?;
            (start >= 0).then_some((LeaderEpoch(epoch.try_into().ok()?), Offset(start)))
        });
        entries.collect::<Option<_>>().map(Self)
    }
}

/// In a partition's entry of the DescribeShareGroupOffsets response: the records that wait for a retry, if there are any.
///
/// The empty field in a group's entry asks the broker to respond as a partition leader instead of as the coordinator. The
/// group's entry of the response repeats it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WaitingRecords {
    /// The number of waiting records.
    pub count: i64,
    /// The lowest offset among them.
    pub first_offset: i64,
    /// The time until the next of them is due.
    pub due_ms: i64,
    /// Whether they block the delivery of new records. It takes 64 bits.
    pub holds_window: bool,
}

impl PrivateField for WaitingRecords {
    const TAG: u32 = super::WAITING_RECORDS;

    fn encode(&self) -> Vec<u8> {
        encode_numbers(&[self.count, self.first_offset, self.due_ms, self.holds_window.into()])
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let [count, first_offset, due_ms, holds_window] = first_numbers(data)?;
        Some(Self { count, first_offset, due_ms, holds_window: holds_window != 0 })
    }
}

/// In each partition's entry of a partition leader's response; see [`WaitingRecords`]. The counts of failures begin
/// when that leader starts.
///
/// The empty field in the group's entry means that the broker, as a share coordinator, reports exact start offsets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueStatus {
    /// The acquired records.
    pub in_flight: i64,
    /// The failed records whose dead letters have yet to be written.
    pub unwritten_dead_letters: i64,
    /// The first offset that no member has received.
    pub undelivered_start: Option<i64>,
    /// The records whose acquisition lock has expired.
    pub expired_locks: i64,
    /// The time since the last expiry.
    pub last_expiry_ms: Option<i64>,
    /// The dead letters that were written.
    pub dead_letters: i64,
    /// The failed records that were archived without a dead letter.
    pub discarded: i64,
}

impl PrivateField for QueueStatus {
    const TAG: u32 = super::QUEUE_STATUS;

    fn encode(&self) -> Vec<u8> {
        encode_numbers(&[
            self.in_flight,
            self.unwritten_dead_letters,
            self.undelivered_start.unwrap_or(ABSENT),
            self.expired_locks,
            self.last_expiry_ms.unwrap_or(ABSENT),
            self.dead_letters,
            self.discarded,
        ])
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let [
            in_flight,
            unwritten_dead_letters,
            undelivered_start,
            expired_locks,
            last_expiry_ms,
            dead_letters,
            discarded,
        ] = first_numbers(data)?;
        Some(Self {
            in_flight,
            unwritten_dead_letters,
            undelivered_start: optional(undelivered_start),
            expired_locks,
            last_expiry_ms: optional(last_expiry_ms),
            dead_letters,
            discarded,
        })
    }
}

fn encode_numbers(numbers: &[i64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

/// Ignores the bytes that a later release appends.
fn first_numbers<const N: usize>(data: &[u8]) -> Option<[i64; N]> {
    Some(data.as_chunks().0.first_chunk()?.map(i64::from_be_bytes))
}

fn optional(number: i64) -> Option<i64> {
    (number >= 0).then_some(number)
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use ottla_testkit::released_field;

    use super::*;
    use crate::Uuid;
    use crate::append_condition::AppendCondition;
    use crate::codec::UnknownTaggedFields;
    use crate::ids::LeaderEpoch;
    use crate::messages::produce_request::PartitionProduceData;
    use crate::mirror::{MirrorCondition, MirrorState};

    fn assert_released(name: &str, fields: &UnknownTaggedFields) {
        let [field] = fields.as_slice() else { panic!("{name}: {fields:?}") };
        assert_eq!((field.tag, field.data.to_vec()), released_field(name), "{name}");
    }

    /// Also checks that a truncated field causes no panic.
    fn check<F: PrivateField + Debug + PartialEq>(name: &str, value: F) {
        let mut fields = UnknownTaggedFields::default();
        value.attach(&mut fields);
        assert_released(name, &fields);
        let data = value.encode();
        for len in 0..data.len() {
            assert_ne!(F::decode(&data[..len]).as_ref(), Some(&value), "{name}: {len} bytes");
        }
        assert_eq!(F::read(&fields), Some(value), "{name}");
    }

    #[test]
    fn each_field_has_its_released_bytes() {
        check("FenceDuplicates", FenceDuplicates);
        check("RecordTimes", RecordTimes(vec![1, -1]));
        check(
            "RemoteStatus",
            RemoteStatus {
                local_start_offset: 1,
                highest_remote_offset: -1,
                bytes: 3,
                segments: 4,
                copy_lag_bytes: 5,
                copy_lag_segments: 6,
            },
        );
        check("LastBatch", LastBatch { crc: 0xf102_0304 });
        check("ReleasedEnd", ReleasedEnd(Offset(1)));
        check("MirrorLogStart", MirrorLogStart(Offset(1)));
        check(
            "OtherCredentials",
            OtherCredentials { tokens: 1, plain_listeners: vec!["A".to_owned(), "B".to_owned()] },
        );
        check("SaslNodes", SaslNodes(vec![1, 2]));
        check("EpochStarts", EpochStarts(vec![(LeaderEpoch(1), Offset(2))]));
        check("NodeUser", NodeUser);
        let (host, principal) = ("::1".parse().unwrap(), "U:a".to_owned());
        check(
            "AclCaller",
            AclCaller { is_super_user: true, allows_without_acl: false, host, principal },
        );
        check("OffsetAge", OffsetAge { age_ms: 1, rate: 2 });
        check(
            "WaitingRecords",
            WaitingRecords { count: 2, first_offset: 3, due_ms: 4, holds_window: true },
        );
        check(
            "QueueStatus",
            QueueStatus {
                in_flight: 1,
                unwritten_dead_letters: 2,
                undelivered_start: Some(3),
                expired_locks: 4,
                last_expiry_ms: None,
                dead_letters: 6,
                discarded: 7,
            },
        );
    }

    #[test]
    fn each_condition_has_its_released_bytes() {
        let condition = AppendCondition { leader_epoch: LeaderEpoch(1), log_end: Offset(2) };
        let mut entry = PartitionProduceData::default();
        condition.attach(&mut entry);
        assert_released("AppendCondition", &entry.unknown_tagged_fields);
        assert_eq!(AppendCondition::of(&entry), Some(condition));

        let condition =
            MirrorCondition { topic_id: Uuid::from_u128(7), state: MirrorState::Promoting };
        assert_released("MirrorCondition", &condition.fields());
        assert_eq!(MirrorCondition::of(&condition.fields()), Ok(Some(condition)));
    }
}
