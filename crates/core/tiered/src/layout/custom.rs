//! The plug-in's custom metadata: a section of tagged fields, as in Kafka's flexible messages (KIP-482).

use bytes::Bytes;
use ottla_protocol::ids::Timestamp;

use crate::RemoteSegment;

const REMOTE_SIZE_TAG: u64 = 0;
const PREFIX_TAG: u64 = 1;
const PATH_TAG: u64 = 2;
/// Ottla's own field, which the plug-in skips.
const FLAGS_TAG: u64 = 20_300;
/// The path of a borrowed segment. The plug-in and earlier releases must not find it, or they could delete it.
const BORROWED_PATH_TAG: u64 = 20_299;
const KEPT_UNTIL_TAG: u64 = 20_301;
const AFTER_RECOVERY_TAG: u64 = 20_302;

/// Ottla's additions to a segment's custom metadata.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SegmentFlags {
    /// The objects belong to another topic. Deleting the segment removes only its metadata.
    pub is_borrowed: bool,
    /// The producer snapshot holds the producer ids of another cluster.
    pub has_foreign_producers: bool,
    /// The leader's local segment is corrupt, so a follower must copy these offsets.
    pub needs_follower: bool,
    /// Until when the objects outlast the segment's deletion, because the takeover of its topic may be a mistake.
    pub kept_until: Option<Timestamp>,
    /// The id of the recovery during whose deletion delay the segment was uploaded. That delay does not cover it.
    pub after_recovery: Option<u64>,
}

impl SegmentFlags {
    /// Reads a segment's flags.
    #[must_use]
    pub fn of(segment: &RemoteSegment) -> Self {
        let decoded =
            segment.custom_metadata.as_deref().and_then(CustomMetadata::decode_with_flags);
        decoded.map(|(_, flags)| flags).unwrap_or_default()
    }

    /// Whether the objects must not be deleted yet.
    #[must_use]
    pub fn is_kept(self, now: Timestamp) -> bool {
        self.kept_until > Some(now)
    }

    const fn with_bits(self, bits: u8) -> Self {
        Self {
            is_borrowed: bits & 1 != 0,
            has_foreign_producers: bits & 2 != 0,
            needs_follower: bits & 4 != 0,
            ..self
        }
    }

    fn bits(self) -> u8 {
        u8::from(self.is_borrowed)
            | u8::from(self.has_foreign_producers) << 1
            | u8::from(self.needs_follower) << 2
    }
}

/// The fields that `custom.metadata.fields.include` can add to a segment's metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CustomMetadata {
    /// `REMOTE_SIZE`: the total size of the three objects.
    pub remote_size: Option<i64>,
    /// `OBJECT_PREFIX`: the key prefix at the time of the upload.
    pub prefix: Option<String>,
    /// `OBJECT_KEY`: the keys without prefix and suffix.
    pub path: Option<String>,
}

impl CustomMetadata {
    /// Encodes the fields; `None` if none is set.
    #[must_use]
    pub fn encode(&self, flags: SegmentFlags) -> Option<Bytes> {
        let mut fields = Vec::new();
        if let Some(size) = self.remote_size {
            let mut value = Vec::new();
            put_varint(&mut value, ((size << 1) ^ (size >> 63)).cast_unsigned());
            fields.push((REMOTE_SIZE_TAG, value));
        }
        let path_tag = if flags.is_borrowed { BORROWED_PATH_TAG } else { PATH_TAG };
        for (tag, text) in [(PREFIX_TAG, &self.prefix), (path_tag, &self.path)] {
            if let Some(text) = text {
                let mut value = Vec::new();
                put_varint(&mut value, text.len() as u64 + 1);
                value.extend_from_slice(text.as_bytes());
                fields.push((tag, value));
            }
        }
        fields.extend((flags.bits() != 0).then(|| (FLAGS_TAG, vec![flags.bits()])));
        fields.extend(flags.kept_until.map(|at| (KEPT_UNTIL_TAG, at.0.to_be_bytes().to_vec())));
        fields
            .extend(flags.after_recovery.map(|id| (AFTER_RECOVERY_TAG, id.to_be_bytes().to_vec())));
        let mut out = Vec::new();
        put_varint(&mut out, fields.len() as u64);
        for (tag, value) in &fields {
            put_varint(&mut out, *tag);
            put_varint(&mut out, value.len() as u64);
            out.extend_from_slice(value);
        }
        (!fields.is_empty()).then(|| Bytes::from(out))
    }

    /// Decodes the fields and skips unknown tags. Returns `None` if `bytes` have another format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Self::decode_with_flags(bytes).map(|(fields, _)| fields)
    }

    fn decode_with_flags(mut bytes: &[u8]) -> Option<(Self, SegmentFlags)> {
        let (mut fields, mut flags) = <(Self, SegmentFlags)>::default();
        let count = if bytes.is_empty() { 0 } else { take_varint(&mut bytes)? };
        for _ in 0..count {
            let tag = take_varint(&mut bytes)?;
            let len = usize::try_from(take_varint(&mut bytes)?).ok()?;
            let (mut value, rest) = bytes.split_at_checked(len)?;
            bytes = rest;
            match tag {
                REMOTE_SIZE_TAG => {
                    let zigzag = take_varint(&mut value)?;
                    let size = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
                    fields.remote_size = Some(size.cast_signed());
                }
                PREFIX_TAG => fields.prefix = Some(compact_string(value)?),
                PATH_TAG | BORROWED_PATH_TAG => fields.path = Some(compact_string(value)?),
                FLAGS_TAG => flags = flags.with_bits(*value.first()?),
                KEPT_UNTIL_TAG => {
                    flags.kept_until = Some(Timestamp(i64::from_be_bytes(*value.first_chunk()?)))
                }
                AFTER_RECOVERY_TAG => {
                    flags.after_recovery = Some(u64::from_be_bytes(*value.first_chunk()?))
                }
                _ => {}
            }
        }
        bytes.is_empty().then_some((fields, flags))
    }
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value as u8) | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64_u32).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn compact_string(mut value: &[u8]) -> Option<String> {
    let len = take_varint(&mut value)?.checked_sub(1)?;
    String::from_utf8(value.to_vec()).ok().filter(|text| text.len() as u64 == len)
}
