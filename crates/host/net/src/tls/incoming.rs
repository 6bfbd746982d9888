//! Ciphertext between the socket and `rustls`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::AsyncRead;
use tokio::net::TcpStream;

use crate::inbox::read_into;

/// The smallest read: a ClientHello, or a small request.
const READ_MIN: usize = 4 << 10;
/// The largest buffer for application data, below malloc's mmap threshold of 128 KiB.
const READ_MAX: usize = 96 << 10;
/// The most that `rustls` may leave in the buffer. It accepts handshake messages of up to 64 KiB.
const RETAINED_MAX: usize = 96 << 10;

/// The receive buffer. It holds no memory while it is empty.
#[derive(Default)]
pub(super) struct Incoming {
    buf: BytesMut,
    /// Length of the prefix that `rustls` has seen and cannot consume yet: fragments of a handshake message, then
    /// an incomplete record. `rustls` keeps offsets into it, so every call must pass it again.
    retained: usize,
    /// The buffer size that suits the recent reads.
    read_bytes: usize,
}

impl Incoming {
    pub(super) fn len(&self) -> usize {
        self.buf.len()
    }

    /// Whether the buffer has bytes that `rustls` has not seen.
    pub(super) fn has_unprocessed(&self) -> bool {
        self.buf.len() > self.retained
    }

    /// The input for a call that reads.
    pub(super) fn all(&mut self) -> &mut [u8] {
        &mut self.buf
    }

    /// The input for a call that writes. It has no new record, so `rustls` decrypts nothing.
    pub(super) fn retained(&mut self) -> &mut [u8] {
        self.buf.get_mut(..self.retained).unwrap_or_default()
    }

    /// Records that `rustls` needs more input to consume any of the buffer.
    pub(super) fn retain_all(&mut self) {
        self.retained = self.buf.len();
    }

    /// Drops the bytes that `rustls` has consumed.
    pub(super) fn discard(&mut self, count: usize) {
        self.retained = self.retained.saturating_sub(count);
        if count < self.buf.len() {
            self.buf.advance(count);
        } else {
            self.buf = BytesMut::new();
        }
    }

    /// Reads from the socket. 0 is the end of the stream.
    pub(super) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut TcpStream,
    ) -> Poll<io::Result<usize>> {
        if self.retained >= RETAINED_MAX {
            let why = format!("the client's handshake message exceeds {RETAINED_MAX} bytes");
            return Poll::Ready(Err(io::Error::other(why)));
        }
        ready!(stream.poll_read_ready(cx))?;
        let room = self.read_bytes.saturating_sub(self.buf.len()).max(READ_MIN);
        // Half is enough: otherwise a client that sends byte by byte would cause a copy per read.
        if self.buf.capacity() - self.buf.len() < room / 2 && !self.buf.try_reclaim(room) {
            let mut larger = BytesMut::with_capacity(self.buf.len() + room);
            larger.extend_from_slice(&self.buf);
            self.buf = larger;
        }
        let limit = self.buf.capacity() - self.buf.len();
        let received = read_into(&mut self.buf, limit, |room| Pin::new(stream).poll_read(cx, room));
        match &received {
            Poll::Pending if self.buf.is_empty() => self.buf = BytesMut::new(),
            Poll::Ready(Ok(count)) if *count == limit => {
                self.read_bytes = (self.read_bytes.max(READ_MIN) * 4).min(READ_MAX);
            }
            Poll::Ready(Ok(count)) if *count < self.read_bytes / 8 => self.read_bytes /= 2,
            _ => {}
        }
        received
    }
}
