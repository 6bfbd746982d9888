//! The plug-in's custom metadata: a section of tagged fields, as in Kafka's flexible messages (KIP-482).

use bytes::Bytes;

const REMOTE_SIZE_TAG: u64 = 0;
const PREFIX_TAG: u64 = 1;
const PATH_TAG: u64 = 2;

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
    pub fn encode(&self) -> Option<Bytes> {
        let mut fields = Vec::new();
        if let Some(size) = self.remote_size {
            let mut value = Vec::new();
            put_varint(&mut value, ((size << 1) ^ (size >> 63)).cast_unsigned());
            fields.push((REMOTE_SIZE_TAG, value));
        }
        for (tag, text) in [(PREFIX_TAG, &self.prefix), (PATH_TAG, &self.path)] {
            if let Some(text) = text {
                let mut value = Vec::new();
                put_varint(&mut value, text.len() as u64 + 1);
                value.extend_from_slice(text.as_bytes());
                fields.push((tag, value));
            }
        }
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
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut fields = Self::default();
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
                PATH_TAG => fields.path = Some(compact_string(value)?),
                _ => {}
            }
        }
        bytes.is_empty().then_some(fields)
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
