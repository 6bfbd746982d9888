//! Protobuf decoding with bounded depth, memory and work.
//!
//! The library limits the depth of a single decode only, while the payload of each `Any` is decoded separately.
//! It can also turn two bytes of a record into a message of several hundred bytes.

use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};

use super::json::{DEPTH_MAX, too_deep, too_slow};

/// The memory limit of one decoded record, as estimated here.
const MEMORY_BYTES_MAX: usize = 32 << 20;
/// The estimated memory of a value, allowing for a list that doubles as it grows.
pub(super) const VALUE_BYTES: usize = 128;
/// The estimated memory of a message: the first node of the B-tree that holds its fields.
pub(super) const MESSAGE_BYTES: usize = 768;
/// The limit on the descriptors that the library visits, which nothing can interrupt: all fields of a value's oneof, and for a
/// value that is not a field, all extensions.
const VISITS_MAX: usize = 8 << 20;

const MALFORMED: &str = "the record does not match its Protobuf schema";

/// The memory and the work that are left for one record, including the payloads of its `Any` fields.
pub(crate) struct Budget {
    bytes_left: usize,
    visits_left: usize,
}

impl Budget {
    pub(crate) fn new() -> Self {
        Self { bytes_left: MEMORY_BYTES_MAX, visits_left: VISITS_MAX }
    }

    /// Decodes a message that is `depth` levels deep in the record, if it is within the limits.
    pub(crate) fn decode(
        &mut self,
        descriptor: MessageDescriptor,
        bytes: &[u8],
        depth: usize,
    ) -> Result<DynamicMessage, String> {
        self.spend(bytes.len())?;
        self.measure(Some(&descriptor), &mut { bytes }, depth)?;
        DynamicMessage::decode(descriptor, bytes).map_err(|error| error.to_string())
    }

    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        let too_large =
            || format!("decoding the record takes more than {} MiB", MEMORY_BYTES_MAX >> 20);
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(too_large)?;
        Ok(())
    }

    /// Subtracts the estimated memory of an encoded message's fields from the budget, without allocating.
    /// Stops at a Protobuf group's end tag. The library rejects an unmatched end tag, so it never decodes
    /// bytes that were not measured.
    fn measure(
        &mut self,
        descriptor: Option<&MessageDescriptor>,
        rest: &mut &[u8],
        depth: usize,
    ) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        self.spend(MESSAGE_BYTES)?;
        while !rest.is_empty() {
            self.spend(VALUE_BYTES)?;
            let (number, wire_type) = decode_key(rest).map_err(|_| MALFORMED)?;
            let kind =
                descriptor.map_or(Ok(None), |descriptor| self.kind_of(descriptor, number))?;
            let inner = kind.as_ref().and_then(Kind::as_message);
            match wire_type {
                WireType::Varint => _ = decode_varint(rest).map_err(|_| MALFORMED)?,
                WireType::ThirtyTwoBit => _ = take(rest, 4)?,
                WireType::SixtyFourBit => _ = take(rest, 8)?,
                WireType::StartGroup => self.measure(inner, rest, depth + 1)?,
                WireType::EndGroup => break,
                WireType::LengthDelimited => {
                    let len = decode_varint(rest).map_err(|_| MALFORMED)?;
                    let mut bytes = take(rest, len)?;
                    match inner {
                        Some(_) => self.measure(inner, &mut bytes, depth + 1)?,
                        None => self.spend(packed_values(kind.as_ref(), bytes) * VALUE_BYTES)?,
                    }
                }
            }
        }
        Ok(())
    }

    fn kind_of(
        &mut self,
        descriptor: &MessageDescriptor,
        number: u32,
    ) -> Result<Option<Kind>, String> {
        let field = descriptor.get_field(number);
        let visits = field.as_ref().map_or_else(
            || descriptor.extensions().len(),
            |field| field.containing_oneof().map_or(0, |oneof| oneof.fields().len()),
        );
        self.visits_left = self.visits_left.checked_sub(visits).ok_or_else(too_slow)?;
        let extension = || descriptor.get_extension(number).map(|extension| extension.kind());
        Ok(field.map(|field| field.kind()).or_else(extension))
    }
}

/// The number of packed values in a length-delimited field.
fn packed_values(kind: Option<&Kind>, bytes: &[u8]) -> usize {
    match kind {
        None | Some(Kind::String | Kind::Bytes | Kind::Message(_)) => 0,
        Some(Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => bytes.len() / 4,
        Some(Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => bytes.len() / 8,
        Some(_) => bytes.iter().filter(|byte| **byte < 0x80).count(),
    }
}

fn take<'a>(rest: &mut &'a [u8], len: u64) -> Result<&'a [u8], &'static str> {
    let len = usize::try_from(len).map_err(|_| MALFORMED)?;
    rest.split_off(..len).ok_or(MALFORMED)
}
