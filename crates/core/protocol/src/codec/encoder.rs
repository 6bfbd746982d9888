//! Writing a message into memory of exactly its size.

use std::cell::Cell;
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::element::Element;
use super::error::{EncodeError, EncodeErrorKind, MAX_STRING};
use super::types::{Encoded, Records, Splice, UnknownTaggedFields};

/// The longest message that takes one pass. Copying it costs less than encoding it again.
const SCRATCH_BYTES: usize = 4096;

thread_local! {
    /// The buffer of the first pass.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Writes the bytes of a message that fit in its buffer, and counts the others.
///
/// The first pass writes to a small scratch buffer. If the message fits, the result is a copy of it.
/// Otherwise that pass has measured the message, and a second one writes to a buffer of exactly that
/// size. Messages therefore need no size function.
#[derive(Debug, Default)]
pub struct Encoder {
    /// The written bytes, valid only while `overflow` is 0. The buffer never grows.
    buffer: Vec<u8>,
    /// The number of bytes that did not fit in `buffer`.
    overflow: usize,
    /// The number of bytes in external records.
    external: usize,
    splices: Vec<Splice>,
    message: &'static str,
    version: i16,
}

/// A tagged field being written; see [`Encoder::begin_tag`].
#[derive(Debug)]
pub struct OpenTag {
    /// Where the content starts in the buffer.
    position: usize,
    size_before: usize,
    splices_before: usize,
}

macro_rules! integers {
    ($($name:ident: $type:ty,)*) => {
        $(
            #[doc = concat!("Writes a big-endian `", stringify!($type), "`.")]
            pub fn $name(&mut self, value: $type) {
                self.raw(&value.to_be_bytes());
            }
        )*
    };
}

impl Encoder {
    /// Runs `write` once, or twice for a long message.
    ///
    /// # Errors
    /// Those of `write`.
    ///
    /// # Panics
    /// The two runs of `write` produce different numbers of bytes.
    pub fn run(
        write: &dyn Fn(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<Encoded, EncodeError> {
        Self::run_with_size(false, write)
    }

    /// As [`Encoder::run`], with the total size as four bytes in front.
    ///
    /// # Errors
    /// Those of `write`; a size of 2 GiB or more.
    pub fn run_framed(
        write: &dyn Fn(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<Encoded, EncodeError> {
        Self::run_with_size(true, write)
    }

    fn run_with_size(
        framed: bool,
        write: &dyn Fn(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<Encoded, EncodeError> {
        // The scratch buffer is missing on first use, after an error, in a nested call and at thread exit.
        let mut e =
            Self { buffer: SCRATCH.try_with(Cell::take).unwrap_or_default(), ..Self::default() };
        e.buffer.reserve_exact(SCRATCH_BYTES);
        e.pass(framed, write)?;
        let length = e.buffer.len() + e.overflow;
        let mut scratch = std::mem::replace(&mut e.buffer, Vec::with_capacity(length));
        if e.overflow == 0 {
            e.buffer.extend_from_slice(&scratch);
        } else {
            (e.overflow, e.external) = (0, 0);
            e.splices.clear();
            e.pass(framed, write)?;
            assert_eq!(e.buffer.len() + e.overflow, length, "{}", e.message);
        }
        scratch.clear();
        let _ = SCRATCH.try_with(|slot| slot.set(scratch));
        Ok(Encoded { bytes: Bytes::from(e.buffer), splices: e.splices })
    }

    fn pass(
        &mut self,
        framed: bool,
        write: &dyn Fn(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        if framed {
            self.i32(0);
        }
        let prefix = self.size();
        write(self)?;
        let size = self.size() - prefix;
        let size = i32::try_from(size)
            .map_err(|_| self.error("(size)", EncodeErrorKind::TooLong(size)))?;
        if framed && let Some(prefix) = self.buffer.first_chunk_mut::<4>() {
            *prefix = size.to_be_bytes();
        }
        Ok(())
    }

    /// Names the message and version in errors from here on.
    pub(crate) fn set_message(&mut self, message: &'static str, version: i16) {
        self.message = message;
        self.version = version;
    }

    /// An error of the message being written.
    #[cold]
    pub fn error(&self, field: &'static str, kind: EncodeErrorKind) -> EncodeError {
        EncodeError { message: self.message, field, version: self.version, kind }
    }

    /// The error of a field that this version does not have but that is set.
    #[cold]
    pub(crate) fn not_in_version(&self, field: &'static str) -> EncodeError {
        self.error(field, EncodeErrorKind::NotInVersion)
    }

    integers! {
        i8: i8,
        u8: u8,
        i16: i16,
        u16: u16,
        i32: i32,
        u32: u32,
        i64: i64,
        f64: f64,
    }

    /// Writes bytes as they are.
    pub fn raw(&mut self, bytes: &[u8]) {
        if bytes.len() <= self.buffer.capacity() - self.buffer.len() {
            self.buffer.extend_from_slice(bytes);
        } else {
            self.overflow += bytes.len();
        }
    }

    /// Writes an unsigned variable-length integer (KIP-482).
    #[inline(never)]
    pub fn uvarint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.byte(value as u8 | 0x80);
            value >>= 7;
        }
        self.byte(value as u8);
    }

    /// Writes a string.
    ///
    /// # Errors
    /// It is longer than Kafka allows.
    pub fn string(
        &mut self,
        flexible: bool,
        value: &str,
        field: &'static str,
    ) -> Result<(), EncodeError> {
        let length = value.len();
        if length > MAX_STRING {
            return Err(self.error(field, EncodeErrorKind::StringTooLong(length)));
        }
        if flexible {
            self.uvarint(length as u32 + 1);
        } else {
            self.i16(length as i16);
        }
        self.raw(value.as_bytes());
        Ok(())
    }

    /// Writes a null string.
    pub fn null_string(&mut self, flexible: bool) {
        if flexible {
            self.uvarint(0);
        } else {
            self.i16(-1);
        }
    }

    /// Writes a length and the bytes.
    ///
    /// # Errors
    /// 2 GiB or more.
    pub fn bytes(
        &mut self,
        flexible: bool,
        value: &[u8],
        field: &'static str,
    ) -> Result<(), EncodeError> {
        self.length(flexible, value.len(), field)?;
        self.raw(value);
        Ok(())
    }

    /// Writes the null of bytes, records and arrays.
    pub(crate) fn null(&mut self, flexible: bool) {
        if flexible {
            self.uvarint(0);
        } else {
            self.i32(-1);
        }
    }

    /// Writes a length and the records, or leaves a [`Splice`] where they belong.
    ///
    /// # Errors
    /// 2 GiB or more.
    pub fn records(
        &mut self,
        flexible: bool,
        value: &Records,
        field: &'static str,
    ) -> Result<(), EncodeError> {
        match *value {
            Records::Bytes(ref bytes) => self.bytes(flexible, bytes, field),
            Records::External { token, len } => {
                self.length(flexible, len as usize, field)?;
                self.external += len as usize;
                if self.overflow == 0 {
                    self.splices.push(Splice { position: self.buffer.len(), token, len });
                }
                Ok(())
            }
        }
    }

    /// Writes an array.
    ///
    /// # Errors
    /// Those of an element.
    pub fn vec<T: Element>(
        &mut self,
        version: i16,
        flexible: bool,
        items: &[T],
        field: &'static str,
    ) -> Result<(), EncodeError> {
        self.length(flexible, items.len(), field)?;
        items.iter().try_for_each(|item| item.write(self, version, flexible, field))
    }

    /// Refuses null unless `allowed`.
    ///
    /// # Errors
    /// It is not allowed.
    pub fn allow_null(&self, allowed: bool, field: &'static str) -> Result<(), EncodeError> {
        if allowed { Ok(()) } else { Err(self.error(field, EncodeErrorKind::Null)) }
    }

    /// Starts a tagged field that is going to be written.
    pub fn begin_tag(&mut self, tag: u32) -> OpenTag {
        self.uvarint(tag);
        OpenTag {
            position: self.buffer.len(),
            size_before: self.size(),
            splices_before: self.splices.len(),
        }
    }

    /// Ends a tagged field: inserts the size in front of the content.
    #[inline(never)]
    pub fn end_tag(&mut self, open: &OpenTag) {
        let end = self.buffer.len();
        // Above 4 GiB the whole message is rejected for its size anyway.
        self.uvarint((self.size() - open.size_before) as u32);
        let width = self.buffer.len() - end;
        if self.overflow == 0
            && let Some(field) = self.buffer.get_mut(open.position..)
        {
            field.rotate_right(width);
            for splice in self.splices.iter_mut().skip(open.splices_before) {
                splice.position += width;
            }
        }
    }

    /// Writes the number of tagged fields: `known` ones and the unknown ones that are kept.
    pub(crate) fn tag_count(&mut self, known: u32, unknown: &UnknownTaggedFields) {
        self.uvarint(known + unknown.as_slice().len() as u32);
    }

    /// Writes the kept unknown tagged fields whose tags are among `tags`: tags ascend on the wire, so
    /// known and unknown ones take turns.
    #[inline]
    pub(crate) fn unknown_tags(
        &mut self,
        unknown: &UnknownTaggedFields,
        tags: RangeInclusive<u32>,
    ) {
        if !unknown.is_empty() {
            self.write_unknown_tags(unknown, tags);
        }
    }

    /// Writes the tagged fields of a struct that has none of its own, with their number.
    #[inline(never)]
    pub(crate) fn kept_tags(&mut self, unknown: &UnknownTaggedFields) {
        self.tag_count(0, unknown);
        self.unknown_tags(unknown, 0..=u32::MAX);
    }

    #[cold]
    fn write_unknown_tags(&mut self, unknown: &UnknownTaggedFields, tags: RangeInclusive<u32>) {
        for field in unknown.as_slice().iter().filter(|field| tags.contains(&field.tag)) {
            self.uvarint(field.tag);
            self.uvarint(field.data.len() as u32);
            self.raw(&field.data);
        }
    }

    /// The bytes on the wire so far.
    fn size(&self) -> usize {
        self.buffer.len() + self.overflow + self.external
    }

    #[inline]
    fn byte(&mut self, byte: u8) {
        if self.buffer.len() < self.buffer.capacity() {
            self.buffer.push(byte);
        } else {
            self.overflow += 1;
        }
    }

    fn length(
        &mut self,
        flexible: bool,
        length: usize,
        field: &'static str,
    ) -> Result<(), EncodeError> {
        let plain = i32::try_from(length)
            .map_err(|_| self.error(field, EncodeErrorKind::TooLong(length)))?;
        if flexible {
            self.uvarint(plain as u32 + 1);
        } else {
            self.i32(plain);
        }
        Ok(())
    }
}
