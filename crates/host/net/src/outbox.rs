//! From responses to bytes on a socket: vectored writes, `sendfile`, few packets.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use ottla_platform::{Errno, is_unsupported};
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::cold_reads::{self, ColdRead};
use crate::connection::{CloseReason, FileSlice, FileSource, Part};
use crate::read_ahead::ReadAhead;
use crate::tls::{Session, WRITE_BYTES};
use crate::transport::Transport;

/// Bytes of responses in memory that a connection collects before it writes them; no further frame
/// is handed over while there are more, or while the client does not accept them.
pub(crate) const OUTBOX_BYTES: usize = 256 << 10;

/// Parts of one vectored write.
const SLICES_MAX: usize = 64;
/// A file is tested for residency, read ahead and sent in steps of this size.
const FILE_STEP: u64 = 1 << 20;
/// One read of a file that is not sent by `sendfile`.
const READ_STEP: u64 = 128 << 10;
/// A resident slice up to this size is read and sent together with the bytes before it: one `preadv2`
/// in place of two residency probes, a `sendfile` and a packet of its own. Above, the copies cost more.
const INLINE_BYTES_MAX: u64 = 16 << 10;
const _: () = assert!(INLINE_BYTES_MAX < FILE_STEP);

thread_local! {
    /// Plaintext on its way to `rustls`. It is encrypted at once, so the connections of a thread share the buffer.
    static PLAINTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; WRITE_BYTES]);
}

/// The sending half of a connection.
#[derive(Default)]
pub(crate) struct Outbox {
    parts: VecDeque<Part>,
    /// Bytes of the parts in memory.
    bytes: usize,
    /// The kernel holds back what fills no packet, for several files follow.
    corked: bool,
    /// Writing has begun and the outbox was not empty since.
    started: bool,
    /// A cold file being read in a blocking thread.
    warming: Option<ColdRead>,
    /// The first part is a file, resident below this position as far as known.
    resident_end: u64,
    /// The first part is a file for which `sendfile` has failed.
    copying: bool,
    /// Set while the connection reads files that are not in the page cache.
    read_ahead: Option<Box<ReadAhead>>,
}

/// What a write did, besides draining the outbox or not.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) bytes: usize,
    pub(crate) cold_reads: usize,
}

impl Outbox {
    /// Whether enough has been collected.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= OUTBOX_BYTES || self.parts.len() >= SLICES_MAX
    }

    /// Bytes of responses that it holds in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the disk, not the client, is waited for.
    pub(crate) fn is_warming(&self) -> bool {
        self.warming.is_some()
    }

    /// Appends the parts of a response. With `reads_small`, it reads small file slices into memory until it holds
    /// [`OUTBOX_BYTES`], so that they go out with the bytes around them. TLS reads all files itself.
    pub(crate) fn push(&mut self, parts: &mut VecDeque<Part>, reads_small: bool) {
        self.read_ahead.take_if(|read_ahead| !read_ahead.on_response(parts));
        for part in parts.drain(..) {
            match &part {
                Part::Bytes(bytes) if bytes.is_empty() => continue,
                Part::Bytes(bytes) => self.bytes += bytes.len(),
                Part::File(slice) if slice.len == 0 => continue,
                Part::File(slice) => {
                    let inlines = reads_small && self.bytes < OUTBOX_BYTES;
                    if let Some(bytes) = inlines.then(|| read_small(slice)).flatten() {
                        self.bytes += bytes.len();
                        self.parts.push_back(Part::Bytes(bytes));
                        continue;
                    }
                }
            }
            self.parts.push_back(part);
        }
    }

    /// Writes until nothing is left (`Ready`) or `written` exceeds `quota`, or the client or the
    /// disk must be waited for (`Pending`, the task is woken).
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
        quota: usize,
        written: &mut Written,
    ) -> Poll<Result<(), CloseReason>> {
        let stream = &transport.stream;
        if let Some(tls) = &mut transport.tls {
            return self.poll_write_tls(cx, stream, tls, quota, written);
        }
        if self.parts.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let files = self.parts.iter().filter(|part| matches!(part, Part::File(_))).take(2).count();
        if files > 1 && !self.started {
            self.corked = ottla_platform::set_cork(stream.as_fd(), true).is_ok();
        }
        self.started = true;
        let result = self.poll_parts(cx, stream, quota, written);
        // Also when the client must be waited for: what fills no packet would be held back for
        // 200 ms, and the client may need it to make room.
        if std::mem::take(&mut self.corked) {
            ottla_platform::set_cork(stream.as_fd(), false)
                .map_err(|error| CloseReason::Socket(error.into()))?;
        }
        ready!(result)?;
        self.started = false;
        self.parts.shrink_to(SLICES_MAX);
        Poll::Ready(Ok(()))
    }

    fn poll_parts(
        &mut self,
        cx: &mut Context<'_>,
        stream: &TcpStream,
        quota: usize,
        written: &mut Written,
    ) -> Poll<Result<(), CloseReason>> {
        while let Some(part) = self.parts.front_mut() {
            if written.bytes >= quota {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            match part {
                Part::Bytes(_) => ready!(self.poll_bytes(cx, stream, written))?,
                Part::File(_) => ready!(self.poll_file(cx, stream, written))?,
            }
        }
        Poll::Ready(Ok(()))
    }

    /// One vectored write of the leading parts in memory.
    fn poll_bytes(
        &mut self,
        cx: &mut Context<'_>,
        stream: &TcpStream,
        written: &mut Written,
    ) -> Poll<Result<(), CloseReason>> {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for (slot, part) in slices.iter_mut().zip(&self.parts) {
            let Part::Bytes(bytes) = part else { break };
            *slot = IoSlice::new(bytes);
            count += 1;
        }
        let slices = slices.get(..count).unwrap_or_default();
        // More follows at once: the kernel may fill the packet with it.
        let more = self.parts.len() > count;
        let sent =
            ready!(poll_socket(cx, stream, || ottla_platform::send(stream.as_fd(), slices, more)));
        let sent = sent.map_err(|error| CloseReason::Socket(error.into()))?;
        written.bytes += sent;
        self.consume(sent);
        Poll::Ready(Ok(()))
    }

    /// Removes `count` written bytes from the leading parts in memory.
    fn consume(&mut self, mut count: usize) {
        self.bytes = self.bytes.saturating_sub(count);
        while count > 0
            && let Some(Part::Bytes(bytes)) = self.parts.front_mut()
        {
            let step = count.min(bytes.len());
            bytes.advance(step);
            count -= step;
            if bytes.is_empty() {
                self.parts.pop_front();
            }
        }
    }

    /// One step of the leading file.
    fn poll_file(
        &mut self,
        cx: &mut Context<'_>,
        stream: &TcpStream,
        written: &mut Written,
    ) -> Poll<Result<(), CloseReason>> {
        ready!(self.poll_warming(cx))?;
        let Some(Part::File(slice)) = self.parts.front_mut() else { return Poll::Ready(Ok(())) };
        let Some(fd) = slice.file.fd() else {
            let is_warm = slice.position < self.resident_end;
            if is_warm || !slice.file.would_block(slice.position, slice.len.min(READ_STEP)) {
                return Poll::Ready(self.copy_file());
            }
            self.warm(written);
            return Poll::Ready(Ok(()));
        };
        if slice.position >= self.resident_end {
            let step = slice.len.min(FILE_STEP);
            if !is_resident(&slice.file, fd, slice.position, step) {
                self.warm(written);
                return Poll::Ready(Ok(()));
            }
            self.resident_end = slice.position.saturating_add(step);
        }
        if self.copying {
            return Poll::Ready(self.copy_file());
        }
        let count = slice.len.min(self.resident_end.saturating_sub(slice.position));
        let sent = ready!(poll_socket(cx, stream, || {
            ottla_platform::send_file(stream.as_fd(), fd, slice.position, count as usize)
        }));
        match sent {
            Ok(0) => Poll::Ready(Err(too_short(slice))),
            Ok(sent) => {
                written.bytes += sent;
                self.advance_file(sent as u64);
                Poll::Ready(Ok(()))
            }
            Err(error @ (Errno::PIPE | Errno::CONNRESET | Errno::NOTCONN)) => {
                Poll::Ready(Err(CloseReason::Socket(error.into())))
            }
            // The file may not support `sendfile`. Otherwise a separate read and write show which of them fails.
            Err(_) => {
                self.copying = true;
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Writes with TLS. It encrypts the next [`WRITE_BYTES`] only when the socket has accepted the last.
    fn poll_write_tls(
        &mut self,
        cx: &mut Context<'_>,
        stream: &TcpStream,
        tls: &mut Session,
        quota: usize,
        written: &mut Written,
    ) -> Poll<Result<(), CloseReason>> {
        loop {
            while !tls.outgoing.unsent().is_empty() {
                if written.bytes >= quota {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                let sent = ready!(poll_socket(cx, stream, || {
                    ottla_platform::send(
                        stream.as_fd(),
                        &[IoSlice::new(tls.outgoing.unsent())],
                        false,
                    )
                }));
                let sent = sent.map_err(|error| CloseReason::Socket(error.into()))?;
                written.bytes += sent;
                tls.outgoing.sent(sent);
            }
            if self.parts.is_empty() {
                tls.outgoing.release();
                self.parts.shrink_to(SLICES_MAX);
                return Poll::Ready(Ok(()));
            }
            ready!(self.poll_encrypt(cx, tls, written))?;
        }
    }

    /// Encrypts the start of the parts. `Pending` means that their first byte is still on the disk.
    fn poll_encrypt(
        &mut self,
        cx: &mut Context<'_>,
        tls: &mut Session,
        written: &mut Written,
    ) -> Poll<Result<(), CloseReason>> {
        let failed = |error| CloseReason::Socket(io::Error::other::<rustls::Error>(error));
        // A large part in memory needs no copy into the shared buffer.
        if let Some(Part::Bytes(bytes)) = self.parts.front()
            && let Some(plaintext) = bytes.get(..WRITE_BYTES)
        {
            tls.encrypt(plaintext).map_err(failed)?;
            self.consume(WRITE_BYTES);
            return Poll::Ready(Ok(()));
        }
        PLAINTEXT.with_borrow_mut(|plaintext| {
            let (len, waits) = self.fill(cx, plaintext, written)?;
            if len == 0 && waits {
                return Poll::Pending;
            }
            Poll::Ready(tls.encrypt(plaintext.get(..len).unwrap_or_default()).map_err(failed))
        })
    }

    /// Moves the start of the parts to `room`. Returns how much, and whether the disk must be waited for.
    fn fill(
        &mut self,
        cx: &mut Context<'_>,
        room: &mut [u8],
        written: &mut Written,
    ) -> Result<(usize, bool), CloseReason> {
        let mut filled = 0;
        while let Some(rest) = room.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            filled += match self.parts.front() {
                None => break,
                Some(Part::Bytes(bytes)) => {
                    let count = bytes.len().min(rest.len());
                    let (to, from) = (rest.get_mut(..count), bytes.get(..count));
                    to.unwrap_or_default().copy_from_slice(from.unwrap_or_default());
                    self.consume(count);
                    count
                }
                Some(Part::File(_)) => match self.poll_read_file(cx, rest, written) {
                    Poll::Ready(count) => count?,
                    Poll::Pending => return Ok((filled, true)),
                },
            };
        }
        Ok((filled, false))
    }

    /// Reads the start of the leading file, which another thread does first if it is not in memory.
    fn poll_read_file(
        &mut self,
        cx: &mut Context<'_>,
        room: &mut [u8],
        written: &mut Written,
    ) -> Poll<Result<usize, CloseReason>> {
        loop {
            ready!(self.poll_warming(cx))?;
            let Some(Part::File(slice)) = self.parts.front_mut() else { return Poll::Ready(Ok(0)) };
            let resident = self.resident_end.saturating_sub(slice.position);
            // A blocking read must not go beyond the range that is known to be resident.
            let step = if resident > 0 { resident.min(slice.len) } else { slice.len };
            let step = step.min(room.len() as u64) as usize;
            let room = room.get_mut(..step).unwrap_or_default();
            let read = if resident > 0 {
                Some(slice.file.read_at(room, slice.position))
            } else {
                read_now(slice, room)
            };
            match read {
                None => self.warm(written),
                Some(Ok(0)) => return Poll::Ready(Err(too_short(slice))),
                Some(Ok(count)) => {
                    self.advance_file(count as u64);
                    return Poll::Ready(Ok(count));
                }
                Some(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Some(Err(error)) => return Poll::Ready(Err(CloseReason::File(error))),
            }
        }
    }

    /// Has another thread read the next step of the leading file.
    fn warm(&mut self, written: &mut Written) {
        let Some(Part::File(slice)) = self.parts.front() else { return };
        let step = slice.len.min(FILE_STEP);
        self.resident_end = slice.position.saturating_add(step);
        written.cold_reads += 1;
        let slice = FileSlice { len: step, ..slice.clone() };
        self.warming = Some(cold_reads::load(slice));
        self.read_ahead.get_or_insert_default().on_miss(&self.parts);
    }

    /// Waits for the read that [`Outbox::warm`] started, if any.
    fn poll_warming(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), CloseReason>> {
        let Some(warming) = &mut self.warming else { return Poll::Ready(Ok(())) };
        let done = ready!(warming.as_mut().poll(cx));
        self.warming = None;
        Poll::Ready(done.map_err(CloseReason::File))
    }

    /// Turns the start of the leading file into bytes.
    fn copy_file(&mut self) -> Result<(), CloseReason> {
        let Some(Part::File(slice)) = self.parts.front_mut() else { return Ok(()) };
        let mut buf = vec![0; slice.len.min(READ_STEP) as usize];
        let count = match slice.file.read_at(&mut buf, slice.position) {
            Ok(0) => return Err(too_short(slice)),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            Err(error) => return Err(CloseReason::File(error)),
        };
        buf.truncate(count);
        self.advance_file(count as u64);
        self.bytes += count;
        self.parts.push_front(Part::Bytes(Bytes::from(buf)));
        Ok(())
    }

    fn advance_file(&mut self, count: u64) {
        let Some(Part::File(slice)) = self.parts.front_mut() else { return };
        slice.position = slice.position.saturating_add(count);
        slice.len = slice.len.saturating_sub(count);
        if slice.len == 0 {
            self.parts.pop_front();
            self.resident_end = 0;
            self.copying = false;
        }
    }
}

/// Runs `call` when the socket is writable, until it does not say "try again".
fn poll_socket(
    cx: &mut Context<'_>,
    stream: &TcpStream,
    mut call: impl FnMut() -> Result<usize, Errno>,
) -> Poll<Result<usize, Errno>> {
    loop {
        if let Err(error) = ready!(stream.poll_write_ready(cx)) {
            return Poll::Ready(Err(Errno::from_io_error(&error).unwrap_or(Errno::NOTCONN)));
        }
        // `try_io` learns of "would block" only through an io::Error.
        let mut result = Err(Errno::AGAIN);
        let tried = stream.try_io(Interest::WRITABLE, || {
            result = call();
            result.map(|_| ()).map_err(io::Error::from)
        });
        let must_retry = matches!(result, Err(Errno::AGAIN | Errno::INTR));
        let has_outcome = tried.is_ok() || result.is_err();
        if has_outcome && !must_retry {
            return Poll::Ready(result);
        }
    }
}

/// Whether a read of the range would not wait for the disk, judged by a few of its pages.
fn is_resident(file: &Arc<dyn FileSource>, fd: BorrowedFd<'_>, position: u64, len: u64) -> bool {
    let last = len.saturating_sub(1);
    let all = [0, last, last / 3, last / 3 * 2];
    let probes = if len > (64 << 10) { all.as_slice() } else { all.get(..2).unwrap_or_default() };
    let mut byte = [0];
    for offset in probes {
        match ottla_platform::read_nowait(fd, &mut byte, position + offset) {
            Err(Errno::AGAIN) => return false,
            Err(error) if is_unsupported(error) => return file.is_in_memory(position, len),
            // Any other failure shows again, with a proper error, in `sendfile`.
            _ => {}
        }
    }
    true
}

/// The bytes of a small slice, if the disk need not be waited for. Whatever else goes wrong shows
/// again, with a proper error, when the slice is sent as a file.
fn read_small(slice: &FileSlice) -> Option<Bytes> {
    if slice.len > INLINE_BYTES_MAX {
        return None;
    }
    let mut buf = vec![0; slice.len as usize];
    let read = read_now(slice, &mut buf)?.ok()?;
    (read == buf.len()).then(|| Bytes::from(buf))
}

/// Reads the start of a slice; `None` if the disk would have to be waited for.
fn read_now(slice: &FileSlice, buf: &mut [u8]) -> Option<io::Result<usize>> {
    let (file, position) = (&slice.file, slice.position);
    let Some(fd) = file.fd() else {
        return (!file.would_block(position, buf.len() as u64))
            .then(|| file.read_at(buf, position));
    };
    match ottla_platform::read_nowait(fd, buf, position) {
        Err(error) if is_unsupported(error) => {
            file.is_in_memory(position, buf.len() as u64).then(|| file.read_at(buf, position))
        }
        // A failure of the disk shows again in the blocking read, where the source learns of it.
        Err(_) => None,
        // Asked again: bytes read while the file was being truncated may be of another batch.
        Ok(_) if file.fd().is_none() => Some(file.read_at(buf, position)),
        Ok(read) => Some(Ok(read)),
    }
}

fn too_short(slice: &FileSlice) -> CloseReason {
    CloseReason::FileTooShort { end: slice.position, missing: slice.len }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Zeros;

    impl FileSource for Zeros {
        fn fd(&self) -> Option<BorrowedFd<'_>> {
            None
        }
        fn read_at(&self, buf: &mut [u8], _position: u64) -> io::Result<usize> {
            Ok(buf.len())
        }
    }

    #[test]
    fn a_response_of_many_small_slices_is_inlined_only_up_to_the_outbox_limit() {
        let slice = FileSlice { file: Arc::new(Zeros), position: 0, len: INLINE_BYTES_MAX };
        // A fetch of 50 MiB from 3,200 partitions.
        let mut parts = (0..3200).map(|_| Part::File(slice.clone())).collect();
        let mut outbox = Outbox::default();
        outbox.push(&mut parts, true);
        assert_eq!((outbox.bytes(), outbox.parts.len()), (OUTBOX_BYTES, 3200));
    }
}
