//! Divides the memory that the process may use into default budgets.

const MIB: u64 = 1 << 20;

/// The budgets of a node. Together they take under half of its memory; the rest is for the expensive request that is
/// running, for connections, for metadata and for the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPlan {
    limit: u64,
}

impl MemoryPlan {
    /// The plan for a process that may use `limit` bytes.
    #[must_use]
    pub const fn new(limit: u64) -> Self {
        Self { limit }
    }

    /// Bytes of received requests, unless `queued.max.request.bytes` is set.
    #[must_use]
    pub fn request_bytes(self) -> usize {
        self.part(8, 1024 * MIB)
    }

    /// Bytes of large responses that clients have not read.
    #[must_use]
    pub fn response_bytes(self) -> usize {
        self.part(16, 512 * MIB)
    }

    /// Bytes of the log cleaner's key map, unless `log.cleaner.dedupe.buffer.size` is set.
    #[must_use]
    pub fn cleaner_bytes(self) -> usize {
        self.part(8, 128 * MIB)
    }

    /// Partitions in all fetch sessions. One takes at most 400 bytes, with its topic's name.
    #[must_use]
    pub fn session_partitions(self) -> usize {
        self.part(16, 2048 * MIB) / 400
    }

    /// Expensive requests that run at the same time: one per GiB, up to four.
    #[must_use]
    pub fn expensive_requests(self) -> usize {
        usize::try_from((self.limit >> 30).clamp(1, 4)).unwrap_or(1)
    }

    fn part(self, divisor: u64, max: u64) -> usize {
        usize::try_from((self.limit / divisor).clamp(4 * MIB, max)).unwrap_or(usize::MAX)
    }
}
