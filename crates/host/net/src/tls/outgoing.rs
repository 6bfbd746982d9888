//! Ciphertext between `rustls` and the socket.

use rustls::Error;
use rustls::unbuffered::EncryptError;

/// The send buffer.
#[derive(Default)]
pub(crate) struct Outgoing {
    /// Records from `sent` to `end`, then room for more.
    buf: Vec<u8>,
    sent: usize,
    end: usize,
}

impl Outgoing {
    /// Records that the socket has not accepted yet.
    pub(crate) fn unsent(&self) -> &[u8] {
        self.buf.get(self.sent..self.end).unwrap_or_default()
    }

    /// The socket accepted `count` bytes.
    pub(crate) fn sent(&mut self, count: usize) {
        self.sent += count;
        if self.sent >= self.end {
            (self.sent, self.end) = (0, 0);
        }
    }

    /// Frees the buffer. Call when everything is sent: an idle connection holds none.
    pub(crate) fn release(&mut self) {
        *self = Self::default();
    }

    /// Appends the records that `write` produces, and grows the buffer if `write` asks for more room.
    pub(super) fn append(
        &mut self,
        mut write: impl FnMut(&mut [u8]) -> Result<usize, EncryptError>,
    ) -> Result<(), Error> {
        loop {
            let room = self.buf.get_mut(self.end..).unwrap_or_default();
            let available = room.len();
            match write(room) {
                Ok(count) => {
                    self.end += count;
                    return Ok(());
                }
                Err(EncryptError::InsufficientSize(size)) if size.required_size > available => {
                    self.buf.reserve_exact(size.required_size - available);
                    self.buf.resize(self.end + size.required_size, 0);
                }
                Err(error) => return Err(Error::General(error.to_string())),
            }
        }
    }
}
