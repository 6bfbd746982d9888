//! Applies batches of the metadata log, like Kafka's `MetadataBatchLoader`. The records of a
//! metadata transaction (KIP-868) stay invisible until it ends.

use ottla_protocol::MetadataRecord;

use crate::image::{Image, Provenance, ReplayError};

/// Replays the metadata log into an image. Brokers publish [`Loader::image`] after each committed
/// batch; that image excludes the records of an open transaction.
#[derive(Debug, Clone, Default)]
pub struct Loader {
    working: Image,
    /// The image from before the open metadata transaction; `None` if no transaction is open.
    before: Option<Image>,
}

impl Loader {
    /// Creates a loader that applies metadata records on top of `image`. The image may come from a
    /// snapshot, for example. Initially, no metadata transaction is open.
    #[must_use]
    pub fn new(image: Image) -> Self {
        Self { working: image, before: None }
    }

    /// Applies the records of a batch. `at` holds the batch's last offset, epoch and timestamp. For
    /// a control batch, `records` is empty.
    ///
    /// # Errors
    ///
    /// Fails if a record is inconsistent with the image. The batch is then partly applied, so the
    /// caller must discard this loader.
    pub fn replay_batch<'a>(
        &mut self,
        at: Provenance,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(), ReplayError> {
        for record in records {
            self.apply(record)?;
        }
        self.working.set_provenance(at);
        if let Some(before) = &mut self.before {
            before.set_provenance(at);
        }
        Ok(())
    }

    /// Returns the latest image that may be published. It excludes the records of an open metadata
    /// transaction.
    #[must_use]
    pub fn image(&self) -> &Image {
        self.before.as_ref().unwrap_or(&self.working)
    }

    /// Returns the latest image, including the records of an open metadata transaction. The
    /// controller runs commands against this image.
    #[must_use]
    pub fn working(&self) -> &Image {
        &self.working
    }

    /// Whether a metadata transaction is open. A snapshot must not be taken during a transaction.
    #[must_use]
    pub fn in_transaction(&self) -> bool {
        self.before.is_some()
    }

    fn apply(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        match (record, self.before.take()) {
            (MetadataRecord::BeginTransaction(_), None) => self.before = Some(self.working.clone()),
            (MetadataRecord::EndTransaction(_), Some(_)) => {}
            (MetadataRecord::AbortTransaction(_), Some(before)) => self.working = before,
            (
                MetadataRecord::BeginTransaction(_)
                | MetadataRecord::EndTransaction(_)
                | MetadataRecord::AbortTransaction(_),
                before,
            ) => {
                self.before = before;
                return Err(ReplayError::MisplacedMarker(record.name()));
            }
            (_, before) => {
                self.before = before;
                self.working.replay(record)?;
            }
        }
        Ok(())
    }
}
