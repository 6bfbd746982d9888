//! Divides the memory that the process may use into default budgets.

const MIB: u64 = 1 << 20;

/// A node's memory budgets. Apart from the schema registry's limit, they add up to less than half of the node's
/// memory. The rest is left for expensive requests, connections, metadata and the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPlan {
    limit: u64,
}

impl MemoryPlan {
    /// Creates the plan for a process that may use `limit` bytes.
    #[must_use]
    pub const fn new(limit: u64) -> Self {
        Self { limit }
    }

    /// Returns the budget for received requests, the default of `queued.max.request.bytes`.
    #[must_use]
    pub fn request_bytes(self) -> usize {
        self.fraction(8, 1024 * MIB)
    }

    /// Returns the budget for large responses that clients have not read yet.
    #[must_use]
    pub fn response_bytes(self) -> usize {
        self.fraction(16, 512 * MIB)
    }

    /// Returns the size of the log cleaner's offset map, the default of `log.cleaner.dedupe.buffer.size`.
    #[must_use]
    pub fn cleaner_bytes(self) -> usize {
        self.fraction(8, 128 * MIB)
    }

    /// Returns how many partitions all fetch sessions may cache, assuming 700 bytes each with the topic name.
    #[must_use]
    pub fn session_partitions(self) -> usize {
        self.fraction(16, 2048 * MIB) / 700
    }

    /// Returns how many expensive requests may run concurrently: one per GiB, from one to four.
    #[must_use]
    pub fn expensive_requests(self) -> usize {
        usize::try_from((self.limit >> 30).clamp(1, 4)).unwrap_or(1)
    }

    /// Returns how many more expensive requests the console or the registry runs for other principals, while one principal has
    /// [`Self::expensive_requests`] of them: one from 768 MiB on.
    #[must_use]
    pub fn spare_requests(self) -> usize {
        usize::from(self.limit >= 768 * MIB)
    }

    /// Returns how many Produce requests may be recompressed concurrently: one per 512 MiB, from 2 to 16.
    #[must_use]
    pub fn recompressions(self) -> usize {
        usize::try_from((self.limit >> 29).clamp(2, 16)).unwrap_or(2)
    }

    /// Returns the limit on the state of the schema registry.
    #[must_use]
    pub fn schema_bytes(self) -> usize {
        self.fraction(2, 4096 * MIB)
    }

    fn fraction(self, divisor: u64, max: u64) -> usize {
        usize::try_from((self.limit / divisor).clamp(4 * MIB, max)).unwrap_or(usize::MAX)
    }
}
