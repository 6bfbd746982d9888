//! Reads the primitive types of the record format.

/// The unread bytes.
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], String> {
        let left = self.0.len();
        self.0
            .split_off(..count)
            .ok_or_else(|| format!("expected {count} bytes, but {left} remain"))
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        Ok(self.take(N)?.try_into().expect("N bytes"))
    }

    pub(super) fn i16(&mut self) -> Result<i16, String> {
        self.array().map(i16::from_be_bytes)
    }

    pub(super) fn i32(&mut self) -> Result<i32, String> {
        self.array().map(i32::from_be_bytes)
    }

    pub(super) fn i64(&mut self) -> Result<i64, String> {
        self.array().map(i64::from_be_bytes)
    }

    pub(super) fn varint(&mut self) -> Result<i64, String> {
        self.zigzag(5)
    }

    pub(super) fn varlong(&mut self) -> Result<i64, String> {
        self.zigzag(10)
    }

    /// Reads bytes with a varint length, which is negative for null.
    pub(super) fn nullable(&mut self) -> Result<Option<&'a [u8]>, String> {
        usize::try_from(self.varint()?).ok().map(|length| self.take(length)).transpose()
    }

    /// Fails if any bytes follow `what`.
    pub(super) fn finish(self, what: &str) -> Result<(), String> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(format!("{} bytes follow {what}", self.0.len()))
        }
    }

    fn zigzag(&mut self, bytes_max: usize) -> Result<i64, String> {
        let mut value = 0_u64;
        for (index, byte) in self.0.iter().take(bytes_max).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte & 0x80 == 0 {
                self.0 = &self.0[index + 1..];
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err("a varint is truncated or too long".to_owned())
    }
}
