//! From bytes of a socket to frames.
//!
//! Small frames are cut out of a shared read buffer without a copy, several per system call. A
//! large frame gets a buffer of its own that the socket is read into directly; at most [`HEAD`]
//! bytes of it are copied from the buffer its size came in. An idle connection holds no buffer:
//! it leaves a small one to its thread, for the next connection that reads.

use std::cell::Cell;
use std::io;
use std::ops::RangeInclusive;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::ReadBuf;

use crate::budget::{FIRST_SHARE, MemoryBudget, Share, Waiting};
use crate::connection::CloseReason;
use crate::transport::Transport;

/// Size of the size field.
const SIZE_BYTES: usize = 4;
/// The first read buffer of a connection that was idle; pinned by a small frame that waits.
const READ_BYTES_MIN: usize = 4 << 10;
/// The largest read buffer that small frames share, room for five batches of 16 KiB (the defaults of
/// a Java producer); a frame above it gets its own. Below what malloc maps anew each time (128 KiB).
const READ_BYTES_MAX: usize = 96 << 10;
/// Read beyond the end of a large frame, so that the next size costs no system call of its own.
const HEAD: usize = 512;
/// A large frame's buffer starts with this much and doubles as bytes arrive, so that a claimed
/// size alone costs nothing.
pub(crate) const GROW_FROM: usize = 2 << 20;
const _: () = assert!(READ_BYTES_MAX <= FIRST_SHARE);
const _: () = assert!(HEAD < READ_BYTES_MIN && READ_BYTES_MAX < GROW_FROM);

thread_local! {
    /// An empty buffer of [`READ_BYTES_MIN`]. It is reused only if all frames that were cut from it are gone.
    static SPARE: Cell<Option<BytesMut>> = const { Cell::new(None) };
}

/// The receiving half of a connection.
#[derive(Default)]
pub(crate) struct Inbox {
    /// Received, not handed over yet. Starts with the size of a frame, or after it if `frame` is set.
    buf: BytesMut,
    /// Size of the allocation behind `buf`, about.
    allocated: usize,
    /// How much to ask the socket for when no frame has begun: [`HEAD`] after a large frame, 0 at
    /// first (the smallest buffer).
    read_bytes: usize,
    /// Size of the frame that has begun.
    frame: Option<usize>,
    /// Memory reserved for the frame that has begun.
    share: Share,
    waiting: Option<Waiting>,
}

/// The result of [`Inbox::next`].
pub(crate) enum Next {
    /// A complete frame.
    Frame(Bytes),
    /// Nothing before more is received.
    NeedBytes,
    /// Nothing before other frames are dropped; the task is woken then.
    NeedBudget,
}

impl Inbox {
    /// The size of the incomplete frame (0 until its size field is complete), and the bytes received of it.
    pub(crate) fn unfinished(&self) -> Option<(usize, usize)> {
        match self.frame {
            Some(len) => Some((len, self.buf.len())),
            None if self.buf.is_empty() => None,
            None => Some((0, self.buf.len())),
        }
    }

    /// Whether a complete frame is behind the one that [`Inbox::next`] just gave.
    pub(crate) fn has_another(&self) -> bool {
        let next = self.buf.split_first_chunk::<SIZE_BYTES>();
        next.is_some_and(|(size, rest)| u32::from_be_bytes(*size) as usize <= rest.len())
    }

    /// Whether the frame that has begun waits for memory.
    pub(crate) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Whether the frame that has begun holds a part of the budget.
    pub(crate) fn has_share(&self) -> bool {
        self.share.bytes() > 0
    }

    /// See [`Share::leave_slow_disk`].
    pub(crate) fn leave_slow_disk(&mut self) {
        self.share.leave_slow_disk();
    }

    /// Frees the allocation of a finished large frame. The first bytes of the next frame would keep it, uncharged.
    /// Also returns an empty small buffer to the thread, because a parked request delays the next read.
    pub(crate) fn trim(&mut self) {
        if self.allocated == READ_BYTES_MIN && self.unfinished().is_none() {
            self.release();
        } else if self.allocated > 2 * READ_BYTES_MAX
            && !self.has_share()
            && self.buf.len() <= READ_BYTES_MAX
        {
            self.buf = BytesMut::from(&self.buf[..]);
            self.allocated = self.buf.len();
        }
    }

    /// The next frame of those received. A size outside `sizes` is an error. Frames of up to `free` bytes take
    /// no share of the budget. `slow_disk` is [`crate::Connection::slow_disk`].
    pub(crate) fn next(
        &mut self,
        sizes: RangeInclusive<u32>,
        budget: &MemoryBudget,
        free: usize,
        slow_disk: impl FnOnce(&[u8]) -> Option<usize>,
        cx: &mut Context<'_>,
    ) -> Result<Next, CloseReason> {
        if self.frame.is_none() {
            self.begin(sizes)?;
            if let Some(len) = self.frame
                && len > free
                && let Some(disk) = slow_disk(&self.buf)
            {
                self.waiting = Some(budget.queue_for_slow_disk(disk, len));
            }
        }
        let Some(len) = self.frame else { return Ok(Next::NeedBytes) };
        if len > free && self.poll_budget(len, budget, cx).is_pending() {
            return Ok(Next::NeedBudget);
        }
        if self.buf.len() < len {
            return Ok(Next::NeedBytes);
        }
        self.frame = None;
        let frame = if self.allocated > READ_BYTES_MAX && len <= READ_BYTES_MAX {
            let frame = Bytes::copy_from_slice(self.buf.get(..len).unwrap_or_default());
            self.buf.advance(len);
            frame
        } else {
            self.buf.split_to(len).freeze()
        };
        Ok(Next::Frame(std::mem::take(&mut self.share).attach(frame)))
    }

    /// Receives more. 0 is the end of the stream. Call after [`Inbox::next`] said `NeedBytes`.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<io::Result<usize>> {
        let read = self.poll_read(cx, transport);
        if read.is_pending() {
            transport
                .await_bytes(self.frame.map_or(0, |len| len.saturating_sub(self.buf.len())))?;
            if self.unfinished().is_none() {
                self.release();
            }
        }
        read
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Poll<io::Result<usize>> {
        if self.buf.is_empty() {
            ready!(transport.poll_read_ready(cx))?;
        }
        let limit = self.make_room();
        let count = ready!(read_into(&mut self.buf, limit, |room| transport.poll_read(cx, room)))?;
        self.adapt(count, limit);
        Poll::Ready(Ok(count))
    }

    /// Gives up the buffer, which is empty.
    fn release(&mut self) {
        match std::mem::take(&mut self.allocated) {
            0 => {}
            READ_BYTES_MIN => SPARE.set(Some(std::mem::take(&mut self.buf))),
            _ => self.buf = BytesMut::new(),
        }
    }

    /// Begins a frame if its size has arrived.
    fn begin(&mut self, sizes: RangeInclusive<u32>) -> Result<(), CloseReason> {
        let Some(size) = self.buf.first_chunk::<SIZE_BYTES>() else { return Ok(()) };
        let size = i32::from_be_bytes(*size);
        let len = match u32::try_from(size) {
            Ok(len) if sizes.contains(&len) => len as usize,
            _ => return Err(CloseReason::FrameSize { size, max: *sizes.end() }),
        };
        self.buf.advance(SIZE_BYTES);
        self.frame = Some(len);
        if len > READ_BYTES_MAX {
            self.read_bytes = HEAD;
        } else if self.read_bytes == HEAD {
            self.read_bytes = READ_BYTES_MIN;
        }
        Ok(())
    }

    /// Grows the frame's share until it covers the whole frame, or more than the received bytes.
    fn poll_budget(&mut self, len: usize, budget: &MemoryBudget, cx: &mut Context<'_>) -> Poll<()> {
        while self.share.bytes() < len && self.share.bytes() <= self.buf.len() {
            let target = len.min(budget.first_share.max(self.share.bytes().saturating_mul(2)));
            ready!(self.share.poll_grow(cx, budget, target, &mut self.waiting));
        }
        Poll::Ready(())
    }

    /// Makes room for the next read and returns how much to ask for.
    fn make_room(&mut self) -> usize {
        let have = self.buf.len();
        match self.frame {
            Some(len) if len > READ_BYTES_MAX => {
                let target = len.min(GROW_FROM.max(have.saturating_mul(2)));
                if self.spare() <= HEAD || self.buf.capacity() < len.min(GROW_FROM) {
                    self.reallocate(target.saturating_sub(have) + HEAD);
                }
                let allowed =
                    if self.share.bytes() < len { self.share.bytes() } else { len + HEAD };
                allowed.saturating_sub(have).min(self.spare())
            }
            Some(len) => {
                if self.spare() < len - have {
                    self.reallocate(self.read_bytes.max(len - have));
                }
                self.spare()
            }
            None => {
                if self.spare() < HEAD {
                    self.reallocate(self.read_bytes.max(READ_BYTES_MIN));
                }
                if self.read_bytes == HEAD { HEAD.min(self.spare()) } else { self.spare() }
            }
        }
    }

    fn spare(&self) -> usize {
        self.buf.capacity() - self.buf.len()
    }

    /// Gives `buf` room for `more` bytes: in its own allocation if all frames cut from it are
    /// gone, or in a new one of that size.
    fn reallocate(&mut self, more: usize) {
        if self.buf.try_reclaim(more) {
            return;
        }
        let size = (self.buf.len() + more).max(READ_BYTES_MIN);
        let mut fresh = empty_buffer(size);
        fresh.extend_from_slice(&self.buf);
        self.allocated = size;
        self.buf = fresh;
    }

    /// Fits the read buffer to what arrives at once.
    fn adapt(&mut self, count: usize, limit: usize) {
        if self.read_bytes == HEAD {
            return;
        }
        if count == limit {
            self.read_bytes = (limit * 4).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        } else if count < self.read_bytes / 8 && self.read_bytes > READ_BYTES_MIN {
            self.read_bytes = (self.read_bytes / 2).max(READ_BYTES_MIN);
        }
    }
}

/// Returns a buffer of `size` bytes that no frame shares.
fn empty_buffer(size: usize) -> BytesMut {
    if size == READ_BYTES_MIN
        && let Some(mut spare) = SPARE.take()
        && spare.try_reclaim(size)
    {
        return spare;
    }
    BytesMut::with_capacity(size)
}

/// Appends what `read` gives to `buf`, at most `limit` bytes.
pub(crate) fn read_into(
    buf: &mut BytesMut,
    limit: usize,
    read: impl FnOnce(&mut ReadBuf<'_>) -> Poll<io::Result<()>>,
) -> Poll<io::Result<usize>> {
    let have = buf.len();
    let spare = buf.spare_capacity_mut();
    let limit = limit.min(spare.len());
    let Some(room) = spare.get_mut(..limit) else { return Poll::Ready(Ok(0)) };
    let mut room = ReadBuf::uninit(room);
    let start = room.filled().as_ptr();
    ready!(read(&mut room))?;
    assert_eq!(room.filled().as_ptr(), start, "a read gives back the room it was given");
    let count = room.filled().len();
    // SAFETY: `room` borrows the spare capacity that follows the first `have` bytes, and ReadBuf
    // only counts bytes as filled that were initialized; that `read` did not replace it was checked.
    unsafe { buf.set_len(have + count) };
    Poll::Ready(Ok(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the only frame of a connection, which then goes idle.
    fn receive(body: &[u8]) -> Bytes {
        let mut inbox = Inbox::default();
        assert_eq!(inbox.make_room(), READ_BYTES_MIN);
        inbox.buf.extend_from_slice(body);
        let frame = inbox.buf.split().freeze();
        inbox.release();
        assert_eq!(inbox.buf.capacity(), 0);
        frame
    }

    #[test]
    fn the_next_connection_reuses_a_buffer_only_after_its_frames_are_gone() {
        let address = receive(b"dropped").as_ptr();
        let parked = receive(b"parked");
        assert_eq!(parked.as_ptr(), address);
        assert!(!parked.is_unique(), "the thread keeps the buffer");
        assert_eq!(receive(b"next"), "next");
        assert_eq!(parked, "parked");
        assert!(parked.is_unique(), "only the frame keeps the buffer");
    }
}
