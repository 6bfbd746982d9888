//! Partition logs and log directories in Kafka's on-disk format, accessed through a [`Disk`].
//!
//! - [`Log`]: one partition's log, with appends, reads, truncation, retention and recovery.
//! - [`Log::clean_backlog`], [`CleanWork`]: compaction.
//! - [`LogReader::verifying`], [`Log::begin_scrub`]: verification of stored batches.
//! - [`Log::examine`], [`DamageSite`]: their repair with the batches of another replica.
//! - [`discard`]: the removal of damage of which no intact copy exists.
//! - [`Log::segment_to_copy`], [`Log::install_remote_state`]: the local side of tiered storage.
//! - [`dirs`], [`checkpoint`]: log directories and their checkpoint files.
//! - [`inspect`]: decoding of indexes and producer snapshots, for tools.
//! - [`validate`]: validation of produced batches.

mod append;
pub mod checkpoint;
mod clean;
mod cold;
mod config;
pub mod dirs;
pub mod discard;
pub mod disk;
mod epochs;
mod error;
mod first_copy;
mod flush;
mod index_file;
pub mod inspect;
mod location;
mod log;
mod marker;
mod missing_files;
mod open_files;
mod padding;
mod patch;
mod producers;
mod read;
mod read_end;
mod recovery;
mod renames;
mod repair;
mod resync;
mod scan;
mod scrub;
mod search;
mod segment;
mod set_aside;
mod since_snapshot;
mod tail;
mod tail_cache;
mod tiered;
mod truncate;
mod txn_index;
mod unreadable;
mod unsynced_files;
mod validate;
mod verify;

pub use append::Appended;
pub use clean::{
    CleanBacklog, CleanError, CleanProgress, CleanRules, CleanStats, CleanWork, Cleaning,
    Installing, Replication,
};
pub use cold::{ColdRead, Load};
pub use config::{LocalRetention, OpenLog};
pub use disk::{DirEntry, Disk, DiskFile, OpenMode, Space, VolumeId};
pub use epochs::{EpochCache, EpochEntry};
pub use error::{
    AppendError, CaseConflict, ReadError, StorageError, is_out_of_files, is_temporary,
};
pub use first_copy::FirstCopy;
pub use flush::{EPOCH_FILE, FlushWork, Flushed, SharedFlush};
pub use location::LogDisk;
pub use log::Log;
pub use open_files::OpenFiles;
pub use patch::{DamageSite, Patch, Plan};
pub use producers::{ProducerState, TxnEnd, TxnMarker, Unverified, VerificationGuard};
pub use read::{LogReader, LogSlice, is_exhausted_at};
pub use recovery::RecoveryReport;
pub use renames::NamesWork;
pub use repair::{RepairStatus, SegmentRepair};
pub use scrub::{BatchLocation, CorruptBatch, Identity, Recheck, ScrubStart, SegmentScrub};
pub use search::FoundTimestamp;
pub use tiered::{
    RemoteState, RetentionWait, SegmentAudit, SegmentCopy, SegmentIndexes, SegmentSummary,
};
pub use truncate::DeleteWork;
pub use txn_index::AbortedTxn;
pub use unreadable::{UnreadablePage, UnreadablePages};
pub use validate::{InvalidBatch, ValidatedBatch, framing_error, is_single_batch};
pub use verify::{Audience, Checked, Damage, DamageKind, RangeCheck, ReadPolicy};
pub use {
    append::mirror::MirrorBatches,
    config::LogSettings,
    validate::{BatchRules, validate_batch},
};
