//! A socket, with or without TLS.

use std::io::{self, IoSlice};
use std::ops::RangeInclusive;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use ottla_platform::{Errno, set_receive_low_mark};
use rustix::net::{RecvFlags, Shutdown};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

use crate::listener::Settings;
use crate::tls::Session;

/// A connection's socket and its TLS session, if any.
pub(crate) struct Transport {
    pub(crate) stream: TcpStream,
    pub(crate) tls: Option<Box<Session>>,
    /// Whether `SO_RCVLOWAT` is raised, so that a small frame does not wake the task.
    defers_read: bool,
    /// The number of upcoming [`Transport::defer_read`] calls that decline to defer.
    eager_reads: u32,
    /// The `SO_RCVLOWAT` of [`Transport::await_bytes`]: 1 while any byte wakes the task, and `None` if it is never raised.
    awaited_bytes: Option<i32>,
}

/// The range of a useful [`Transport::awaited_bytes`]: at least two TLS records, and no more than stays in a core's cache.
const AWAITED_BYTES: RangeInclusive<usize> = (32 << 10)..=(256 << 10);

/// While reads are deferred, the socket becomes readable only with this many bytes.
const DEFER_BYTES: i32 = 16 << 10;

/// After a deferred read finds no frame, this many frames are read without deferral.
const EAGER_READS: u32 = 16;

impl Transport {
    pub(crate) fn new(stream: TcpStream, tls: Option<Box<Session>>, settings: &Settings) -> Self {
        // Unread bytes would shrink the TCP window of a receive buffer that the kernel may not enlarge.
        let may_await = tls.is_some() && settings.receive_buffer_bytes.is_none();
        Self {
            stream,
            tls,
            defers_read: false,
            eager_reads: 0,
            awaited_bytes: may_await.then_some(1),
        }
    }

    /// Suppresses wake-ups until half of a frame's `missing` bytes have arrived. A TLS client writes 16 KiB at a time,
    /// and a wake-up for each costs more than its decryption. Halving keeps the work after the frame's last byte small.
    pub(crate) fn await_bytes(&mut self, missing: usize) -> io::Result<()> {
        let Some(current) = self.awaited_bytes else { return Ok(()) };
        let half = (missing.saturating_sub(self.unfinished()) / 2).min(*AWAITED_BYTES.end());
        let wanted = if AWAITED_BYTES.contains(&half) { half as i32 } else { 1 };
        if wanted != current {
            // The kernel reports at once if that many bytes have arrived, and always at the end of the stream.
            match set_receive_low_mark(self.stream.as_fd(), wanted) {
                Ok(()) => self.awaited_bytes = Some(wanted),
                Err(_) if current == 1 => self.awaited_bytes = None,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether the client may have sent bytes that [`Transport::await_bytes`] leaves unread.
    pub(crate) fn is_awaiting_bytes(&self) -> bool {
        self.awaited_bytes > Some(1)
    }

    /// Suppresses wake-ups for small frames until [`Transport::poll_read`] finds no data. Returns false if
    /// deferral is not worthwhile: with TLS, after a recent miss, or on a platform without it.
    pub(crate) fn defer_read(&mut self) -> bool {
        if self.tls.is_some() || self.eager_reads > 0 {
            self.eager_reads = self.eager_reads.saturating_sub(1);
            return false;
        }
        self.defers_read =
            self.defers_read || set_receive_low_mark(self.stream.as_fd(), DEFER_BYTES).is_ok();
        self.defers_read
    }

    /// Reads the bytes that arrived during the deferral. If there are none, restores normal wake-ups.
    fn read_deferred(&mut self, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // SAFETY: `recv` makes nothing of it uninitialized.
        let unfilled = unsafe { room.unfilled_mut() };
        match rustix::net::recv(&self.stream, unfilled, RecvFlags::DONTWAIT) {
            Ok(((received, _), _)) => {
                let count = received.len();
                // SAFETY: these are the bytes that `recv` has written.
                unsafe { room.assume_init(count) };
                room.advance(count);
                Poll::Ready(Ok(()))
            }
            Err(Errno::AGAIN | Errno::INTR) => {
                (self.defers_read, self.eager_reads) = (false, EAGER_READS);
                // The kernel reports bytes that have arrived since then at once.
                match set_receive_low_mark(self.stream.as_fd(), 1) {
                    Ok(()) => Poll::Pending,
                    Err(error) => Poll::Ready(Err(error)),
                }
            }
            Err(error) => Poll::Ready(Err(error.into())),
        }
    }

    /// Whether [`Transport::poll_read`] may have something.
    pub(crate) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.tls {
            Some(tls) => tls.poll_read_ready(cx, &self.stream),
            None if self.defers_read => Poll::Ready(Ok(())),
            None => self.stream.poll_read_ready(cx),
        }
    }

    /// Reads plaintext from the client. Reading no bytes is the end of the stream.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.defers_read
            && let Poll::Ready(read) = self.read_deferred(room)
        {
            return Poll::Ready(read);
        }
        match &mut self.tls {
            Some(tls) => tls.poll_read(cx, &mut self.stream, room),
            None => Pin::new(&mut self.stream).poll_read(cx, room),
        }
    }

    /// Bytes received that are not a whole record.
    pub(crate) fn unfinished(&self) -> usize {
        self.tls.as_ref().map_or(0, |tls| tls.unfinished())
    }

    /// Bytes of records that the client does not accept.
    pub(crate) fn unsent(&self) -> usize {
        self.tls.as_ref().map_or(0, |tls| tls.outgoing.unsent().len())
    }

    /// Why the connection has to end, once all responses are written.
    pub(crate) fn should_close(&self) -> Option<&'static str> {
        let is_used_up = self.tls.as_ref().is_some_and(|tls| tls.is_used_up());
        is_used_up.then_some(
            "the session key reached its usage limit, and TLS 1.2 does not support key updates",
        )
    }

    /// Ends the connection. What was written is still delivered, also if the socket is kept open by someone.
    pub(crate) fn close(&mut self) {
        if let Some(tls) = &mut self.tls {
            // One attempt on the non-blocking socket: a client that does not read gets no alert.
            tls.close();
            let alert = [IoSlice::new(tls.outgoing.unsent())];
            let _ = ottla_platform::send(self.stream.as_fd(), &alert, false);
        }
        let _ = rustix::net::shutdown(&self.stream, Shutdown::Both);
    }
}
