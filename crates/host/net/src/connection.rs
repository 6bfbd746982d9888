//! The contract between this crate and the protocol side of a connection.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::Waker;

/// Numbers the connections of a process, from 1, in order of arrival.
pub type ConnectionId = u64;

/// One part of a response; parts are written in order.
#[derive(Clone)]
pub enum Part {
    /// Bytes from memory.
    Bytes(Bytes),
    /// Bytes of a file, sent without passing through user space where that is possible.
    File(FileSlice),
}

/// A range of a file. It keeps the file open until it is written or the connection is closed.
#[derive(Clone)]
pub struct FileSlice {
    /// The file.
    pub file: Arc<dyn FileSource>,
    /// Where the range starts in the file.
    pub position: u64,
    /// Length of the range in bytes. If the file ends earlier the connection is closed.
    pub len: u64,
}

/// A file that responses are sent from.
pub trait FileSource: Send + Sync + 'static {
    /// The descriptor for `sendfile`; `None` if there is none, then [`FileSource::read_at`] is used.
    fn fd(&self) -> Option<BorrowedFd<'_>>;

    /// Whether a read of the range would not wait for the disk. Asked where the file system does not
    /// tell (`RWF_NOWAIT`).
    fn is_in_memory(&self, _position: u64, _len: u64) -> bool {
        false
    }

    /// Whether a source without a descriptor would wait for the disk to read the range.
    fn would_block(&self, _position: u64, _len: u64) -> bool {
        false
    }

    /// Reads up to `buf.len()` bytes at `position`; 0 at the end of the file. This may block on the disk
    /// only if the source has a descriptor or `would_block` is true; a blocking thread then calls it.
    ///
    /// # Errors
    /// Those of the disk.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;

    /// Loads a range that a client may need soon into the page cache. Blocks on the disk, and reports no error.
    fn prefetch(&self, _position: u64, _len: u64) {}

    /// Returns the log directory of the file. Each one has its own limit on the threads that wait for its disk.
    fn log_directory(&self) -> &Path {
        Path::new("")
    }
}

/// The protocol side of one connection: a state machine fed with frames, asked for responses.
///
/// Called only from the task of that connection, which serves thousands of others on the same
/// threads: no call may block. Anything that happens elsewhere reaches it through its [`Waker`],
/// followed by [`Connection::poll`].
pub trait Connection: Send + 'static {
    /// Whether another frame may be handed over now. `false` stops reading from the socket until a
    /// later call says otherwise; it is asked again after `frame`, `poll` and every taken response.
    fn ready_for_frame(&self) -> bool;

    /// The largest frame accepted now, in bytes, if smaller than the listener's limit. For peers
    /// that have not authenticated yet (`sasl.server.max.receive.size`); only they may send empty frames.
    fn frame_bytes_max(&self) -> u32 {
        u32::MAX
    }

    /// If the frame that begins with `head` will wait for a slow disk, returns a number for that disk. The frames of one
    /// number may hold only a part of the `MemoryBudget`. This is called only for frames that the budget counts.
    fn slow_disk(&self, _head: &[u8]) -> Option<usize> {
        None
    }

    /// Takes one complete frame, without its size. The frame's share of the `MemoryBudget` is
    /// given back when the last slice of `frame` is dropped: copy what outlives the request.
    fn frame(&mut self, frame: Bytes, now: Instant);

    /// The next frame has another one right behind it. [`Connection::poll`] follows the last of them that is
    /// taken, so that work which they have in common may be left until then.
    fn begin_burst(&mut self) {}

    /// Something may have changed: the [`Waker`] was used or [`Connection::deadline`] passed.
    fn poll(&mut self, now: Instant);

    /// Appends the parts of the next response that may be written (its size included) to `parts`;
    /// `false` if there is none yet. One response per call, in the order of the requests. After `false`, the
    /// next call follows [`Connection::frame`] or [`Connection::poll`].
    fn take_response(&mut self, parts: &mut VecDeque<Part>) -> bool;

    /// Whether a request still awaits its response. The connection then outlives the end of the client's input.
    fn has_pending_requests(&self) -> bool {
        false
    }

    /// The memory of responses that are ready and have not been taken.
    fn buffered_bytes(&self) -> usize {
        0
    }

    /// Whether the client's next frame may stay in the socket until the [`Waker`] fires or the deadline
    /// passes, because it could not be served earlier. That saves one wake-up per frame for a client that
    /// usually has its next request in flight.
    fn defers_read(&self) -> bool {
        false
    }

    /// When [`Connection::poll`] must be called at the latest: the earliest timeout of a waiting
    /// request, or the end of a throttling pause. While there is one the connection is not idle.
    fn deadline(&self) -> Option<Instant>;

    /// Why this side wants the connection closed. Checked once all responses taken so far are
    /// written; no further frame is handed over.
    fn should_close(&self) -> Option<String>;

    /// The connection is gone, for whatever reason. Called exactly once, last, also when the task
    /// panicked or was aborted.
    fn closed(&mut self, reason: &CloseReason);
}

/// Makes the protocol side of every connection that a listener accepts.
pub trait Acceptor: Send + Sync + 'static {
    /// A connection was accepted. `waker` wakes its task from anywhere.
    fn accept(&self, info: &ConnectionInfo, waker: Waker) -> Box<dyn Connection>;

    /// A connection was closed right after it was accepted.
    fn refused(&self, _peer: SocketAddr, _why: Refusal) {}

    /// A client's TLS handshake failed.
    fn handshake_failed(&self, _peer: SocketAddr, _why: &str) {}

    /// A client did not complete its TLS handshake in time.
    fn handshake_timed_out(&self, _peer: SocketAddr, _why: &str) {}

    /// `max.connections` is reached: nothing is accepted until a connection is closed.
    fn full(&self) {}

    /// Accepting a connection failed, for example for lack of file descriptors or memory.
    fn failed(&self, _error: &io::Error) {}
}

/// Where a connection comes from.
#[derive(Debug, Clone)]
pub struct ConnectionInfo {
    /// The connection's id.
    pub id: ConnectionId,
    /// The client's address; IPv4 addresses are never in their IPv6 form.
    pub peer: SocketAddr,
    /// Our address as the client reached it.
    pub local: SocketAddr,
    /// The name of the listener.
    pub listener: Arc<str>,
    /// The client's certificate in DER, verified in the handshake under the listener's rules.
    pub certificate: Option<Arc<[u8]>>,
}

/// Why a connection was closed.
#[derive(Debug, thiserror::Error)]
pub enum CloseReason {
    /// The client closed it or sent no more.
    #[error("closed by the client")]
    Peer,
    /// [`Connection::should_close`].
    #[error("{0}")]
    Requested(String),
    /// The size field of a frame is not acceptable.
    #[error("frame size {size} is not between 1 and {max}")]
    FrameSize {
        /// The size received.
        size: i32,
        /// The largest size allowed at that time.
        max: u32,
    },
    /// The client began a frame and did not finish it in time.
    #[error("timed out after {after:?} reading a frame of {len} bytes; received {got} bytes")]
    FrameStalled {
        /// Size of the frame, 0 if not even the size was complete.
        len: usize,
        /// Bytes received.
        got: usize,
        /// The time allowed for a frame of this size.
        after: Duration,
    },
    /// The client accepted no byte of a response for too long.
    #[error("the client did not read its responses for {0:?}")]
    WriteStalled(Duration),
    /// Nothing was received or sent for `connections.max.idle.ms`.
    #[error("idle for {0:?}")]
    Idle(Duration),
    /// A file ended before the end of a slice of it.
    #[error(
        "unexpected end of file at position {end}, {missing} bytes before the end of the slice to \
         send"
    )]
    FileTooShort {
        /// Where the file ended.
        end: u64,
        /// Bytes that could not be sent.
        missing: u64,
    },
    /// The disk failed while a response was sent.
    #[error("failed to read a file for a response: {0}")]
    File(io::Error),
    /// The socket failed.
    #[error("socket error: {0}")]
    Socket(io::Error),
    /// The server is stopping.
    #[error("the server is shutting down")]
    Shutdown,
    /// The task was aborted at the end of the grace period, or panicked.
    #[error("aborted")]
    Aborted,
}

/// Why an accepted connection was closed at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// `max.connections.per.ip` or its override for this address is reached.
    PerIp {
        /// The limit.
        limit: u32,
    },
    /// The address connects faster than its `connection_creation_rate` allows.
    TooFast {
        /// The connection is left unanswered for so long before it is closed.
        pause: Duration,
    },
    /// The server is stopping.
    Stopping,
}
