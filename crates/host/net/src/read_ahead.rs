//! Loads file ranges into the page cache on a blocking thread, ahead of a client that reads old records.
//!
//! A network thread sends only what is in the page cache. Without read-ahead, the disk would idle while a response is sent
//! and processed, and the client while the next one is loaded. Kafka blocks in `sendfile`, where the kernel reads ahead.
//!
//! A client is assumed to fetch next what follows each large slice. If it does not, the disk has read one response in vain.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, LazyLock};

use tokio::task::JoinHandle;

use crate::cold_reads::read_ahead_slot;
use crate::connection::{FileSlice, Part};

/// The kernel's own read-ahead covers the successor of a smaller slice.
const SLICE_BYTES_MIN: u64 = 128 << 10;

/// Read-ahead ends after this many responses without a page cache miss. If the client still reads from the disk, one
/// response then waits for it.
const RESPONSES_PER_MISS: u32 = 64;

/// The buffer of a load that has to copy.
const COPY_BYTES: u64 = 128 << 10;

/// Sending a file here loads its pages without copying them, at a fifth of a read's CPU time.
static NULL_DEVICE: LazyLock<Option<File>> =
    LazyLock::new(|| File::options().write(true).open("/dev/null").ok());

/// The read-ahead of one connection, which runs at most one load at a time.
#[derive(Default)]
pub(crate) struct ReadAhead {
    responses_left: u32,
    loading: Option<JoinHandle<()>>,
    /// A load ends early once this is dropped with the connection.
    is_open: Arc<()>,
}

impl ReadAhead {
    /// Starts or prolongs the read-ahead, because the first of the unsent `parts` is not in the page cache.
    pub(crate) fn on_miss(&mut self, parts: &VecDeque<Part>) {
        self.responses_left = RESPONSES_PER_MISS;
        self.start_load(parts);
    }

    /// Loads a new response and its successor. Returns false once the read-ahead has ended.
    pub(crate) fn on_response(&mut self, parts: &VecDeque<Part>) -> bool {
        self.start_load(parts);
        self.responses_left = self.responses_left.saturating_sub(1);
        self.responses_left > 0 || self.is_loading()
    }

    fn is_loading(&self) -> bool {
        self.loading.as_ref().is_some_and(|loading| !loading.is_finished())
    }

    fn start_load(&mut self, parts: &VecDeque<Part>) {
        if self.responses_left == 0 || self.is_loading() {
            return;
        }
        let large = parts.iter().filter_map(|part| match part {
            Part::File(slice) if slice.len >= SLICE_BYTES_MIN => Some(slice),
            Part::File(_) | Part::Bytes(_) => None,
        });
        let successors = large.clone().map(|slice| FileSlice {
            position: slice.position.saturating_add(slice.len),
            ..slice.clone()
        });
        let ranges: Vec<_> = large.cloned().chain(successors).collect();
        if ranges.is_empty() {
            return;
        }
        let is_open = Arc::downgrade(&self.is_open);
        self.loading = Some(tokio::task::spawn_blocking(move || {
            for range in ranges {
                let has_connection_closed = is_open.strong_count() == 0;
                if has_connection_closed {
                    break;
                }
                let Some(_slot) = read_ahead_slot(range.file.log_directory()) else { continue };
                // Only a read that needs the range reports its error.
                if let Some(rest) = load_without_copy(&range) {
                    rest.file.prefetch(rest.position, rest.len);
                }
            }
        }));
    }
}

/// Loads a range into the page cache, or as much of it as the file has. Blocks on the disk.
pub(crate) fn load(slice: &FileSlice) -> io::Result<()> {
    let Some(FileSlice { mut position, len, .. }) = load_without_copy(slice) else { return Ok(()) };
    let end = position.saturating_add(len);
    let mut buf = vec![0; (end - position).min(COPY_BYTES) as usize];
    while position < end {
        let step = (end - position).min(COPY_BYTES) as usize;
        match slice.file.read_at(buf.get_mut(..step).unwrap_or_default(), position) {
            Ok(0) => break,
            Ok(count) => position += count as u64,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Loads a range with `sendfile`. Returns the part for which that has failed, or is not supported.
fn load_without_copy(slice: &FileSlice) -> Option<FileSlice> {
    let mut rest = slice.clone();
    let Some((null, file)) = NULL_DEVICE.as_ref().zip(slice.file.fd()) else { return Some(rest) };
    while rest.len > 0 {
        let len = usize::try_from(rest.len).unwrap_or(usize::MAX);
        match ottla_platform::send_file(null.as_fd(), file, rest.position, len) {
            Ok(0) => return None,
            Ok(count) => {
                rest.position += count as u64;
                rest.len -= count as u64;
            }
            Err(_) => return Some(rest),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::os::fd::BorrowedFd;
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::FileSource;

    /// Records the positions of its prefetches. A read would report a bad sector, although nobody needs it.
    #[derive(Default)]
    struct Recorder(Mutex<Vec<u64>>);

    impl FileSource for Recorder {
        fn fd(&self) -> Option<BorrowedFd<'_>> {
            None
        }

        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Err(io::Error::other("read"))
        }

        fn prefetch(&self, position: u64, _: u64) {
            self.0.lock().unwrap().push(position / COPY_BYTES);
        }
    }

    /// A real file whose bytes must not be copied.
    struct Uncopied(File);

    impl FileSource for Uncopied {
        fn fd(&self) -> Option<BorrowedFd<'_>> {
            Some(self.0.as_fd())
        }

        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Err(io::Error::other("copied"))
        }
    }

    #[test]
    fn a_load_copies_only_without_sendfile_and_ends_with_the_file() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(3 * COPY_BYTES).unwrap();
        let null = NULL_DEVICE.as_ref().unwrap().as_fd();
        let has_sendfile = ottla_platform::send_file(null, file.as_fd(), 0, 1).is_ok();
        let slice = FileSlice { file: Arc::new(Uncopied(file)), position: 1, len: 4 * COPY_BYTES };
        assert_eq!(load(&slice).is_ok(), has_sendfile);
    }

    #[tokio::test]
    async fn a_miss_loads_large_slices_and_their_successors_for_a_limited_number_of_responses() {
        let file = Arc::new(Recorder::default());
        let slice = |block: u64, len| {
            Part::File(FileSlice { file: file.clone(), position: block * COPY_BYTES, len })
        };
        let parts = [
            slice(10, SLICE_BYTES_MIN),
            slice(20, SLICE_BYTES_MIN - 1),
            slice(30, SLICE_BYTES_MIN),
        ];
        let parts = VecDeque::from(parts);
        let mut read_ahead = ReadAhead::default();
        read_ahead.on_miss(&parts);
        for response in 0..=RESPONSES_PER_MISS {
            read_ahead.loading.take().unwrap().await.unwrap();
            let loaded = std::mem::take(&mut *file.0.lock().unwrap());
            assert_eq!(loaded, [10, 30, 11, 31], "response {response}");
            read_ahead.on_response(&parts);
        }
        assert!(!read_ahead.on_response(&parts) && read_ahead.loading.is_none());
    }
}
