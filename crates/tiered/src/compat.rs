//! Earlier names of methods that a released CLI calls.

use ottla_protocol::Uuid;

use crate::restore::Catalog;

impl Catalog {
    #[doc(hidden)]
    pub fn claimants(&self, topic_id: Uuid) -> impl Iterator<Item = Uuid> {
        self.clusters_with_topic(topic_id)
    }
}
