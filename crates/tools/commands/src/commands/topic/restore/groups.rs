//! Restores the offsets of groups.

use std::collections::BTreeMap;

use ottla_protocol::messages::AlterShareGroupOffsetsRequest;
use ottla_protocol::{ByteString, ErrorCode};

use super::super::backup::groups::settings;
use super::super::backup::manifest::{Group, GroupOffset, Manifest};
use super::verify::Backup;
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource, ConfigType};
use crate::client::admin::groups::CommittedOffset;
use crate::failure::{Outcome, failed};
use crate::shared::requests::until_known;

/// The offsets in one request. With 4 KiB of metadata each, they fit into one batch of the offsets topic.
const OFFSETS_PER_REQUEST_MAX: usize = 100;

/// A group to restore.
pub(super) struct GroupTarget<'a> {
    pub(super) id: &'a str,
    source: &'a Group,
    is_share: bool,
}

impl<'a> GroupTarget<'a> {
    pub(super) fn all(manifest: &'a Manifest) -> Vec<Self> {
        let of = |groups: &'a [Group], is_share| {
            groups.iter().map(move |source| Self { id: &source.group, source, is_share })
        };
        of(&manifest.groups, false).chain(of(&manifest.share_groups, true)).collect()
    }

    /// Checks that the coordinator will accept offsets for the group, without changing anything.
    pub(super) async fn validate(&self, cluster: &mut Cluster) -> Outcome {
        if self.is_share && !cluster.supports::<AlterShareGroupOffsetsRequest>().await {
            return Err(failed("the cluster does not support share groups"));
        }
        let group = match cluster.describe_any_group(self.id).await {
            Err(failure) if failure.code() == Some(ErrorCode::GroupIdNotFound) => return Ok(()),
            group => group?,
        };
        if !group.members.is_empty() {
            let count = group.members.len();
            return Err(failed(format_args!("it has {count} active member(s); stop them first")));
        }
        let is_share_now = group.kind == "share";
        if group.state != "Dead" && is_share_now != self.is_share {
            let kind = group.kind;
            return Err(failed(format_args!("it now exists as a {kind} group; delete it first")));
        }
        Ok(())
    }

    /// Sets the group's translated offsets in one topic.
    pub(super) async fn restore(
        &self,
        cluster: &mut Cluster,
        backup: &Backup,
        topic: &str,
    ) -> Outcome {
        let offsets: Vec<_> = self.source.offsets.iter().filter(|one| one.topic == topic).collect();
        for offsets in offsets.chunks(OFFSETS_PER_REQUEST_MAX) {
            until_known(cluster, async |cluster| self.commit(cluster, backup, offsets).await)
                .await?;
        }
        if offsets.is_empty() { Ok(()) } else { self.restore_settings(cluster).await }
    }

    async fn commit(
        &self,
        cluster: &mut Cluster,
        backup: &Backup,
        offsets: &[&GroupOffset],
    ) -> Outcome {
        let translated = offsets.iter().map(|old| {
            let partition = old.topic_partition();
            let offset = backup.translate(&partition, old.offset);
            // The leader epochs of the old topic mean nothing in the new one.
            let metadata = old.metadata.clone();
            (partition, CommittedOffset { offset, leader_epoch: None, metadata })
        });
        if self.is_share {
            let starts = translated.map(|(partition, new)| (partition, new.offset)).collect();
            return cluster.alter_share_group_offsets(self.id, &starts).await;
        }
        let offsets: BTreeMap<_, _> = translated.collect();
        cluster.commit_offsets_with_metadata(self.id, -1, ByteString::new(), &offsets).await
    }

    /// Sets the backup's settings, except for those that the group already has: it may use other topics too.
    async fn restore_settings(&self, cluster: &mut Cluster) -> Outcome {
        if self.source.settings.is_empty() {
            return Ok(());
        }
        let current = settings(cluster, self.id).await?;
        let missing = self.source.settings.iter().filter(|(key, _)| !current.contains_key(*key));
        let changes: Vec<_> =
            missing.map(|(key, value)| AlterConfigOp::Set(key.clone(), value.clone())).collect();
        if changes.is_empty() {
            return Ok(());
        }
        let resource = ConfigResource { kind: ConfigType::Group, name: self.id.to_owned() };
        cluster.incremental_alter_configs(&resource, &changes).await
    }
}
