//! Opens and lists an object store, and reads its catalog.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_config::RemoteStorageConfig;
use ottla_objects::StoreHandle;
use ottla_protocol::Uuid;
use ottla_tiered::layout::cluster::{self, IDENTITY, Identity};
use ottla_tiered::restore::{Catalog, Inventory};
use ottla_tiered::{ObjectStore, OnDone, StoreError, StoreErrorKind};
use tokio::sync::oneshot;

use crate::args::ConfigArgs;
use crate::failure::{Failure, Outcome, failed};

pub(super) const URL: &str = "ottla.remote.storage.url";
/// Brokers write no larger catalog object.
const CATALOG_BYTES_MAX: u64 = 64 << 20;

/// The store's address and credentials, as a broker has them.
#[derive(Debug, clap::Args)]
pub(super) struct StoreArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Object store, such as s3://BUCKET/PREFIX; overrides ottla.remote.storage.url
    #[arg(long, value_name = "URL")]
    url: Option<String>,
}

/// An object store, and its contents when it was opened.
pub(super) struct Bucket {
    pub(super) config: RemoteStorageConfig,
    pub(super) inventory: Inventory,
    pub(super) catalog: Catalog,
    /// The corrupt or missing identities and catalog objects.
    pub(super) damage: Vec<String>,
    store: Arc<dyn ObjectStore>,
}

impl StoreArgs {
    fn load(&self) -> Outcome<RemoteStorageConfig> {
        let mut options = self.config.options();
        options.overrides.extend(self.url.clone().map(|url| (URL.to_owned(), url)));
        let broker = options.load().map_err(failed)?.config;
        let config =
            RemoteStorageConfig::from_broker(&broker).map_err(failed)?.ok_or_else(|| {
                Failure::Usage(
                    "no object store is configured; pass --url, or a broker's file with --config"
                        .to_owned(),
                )
            })?;
        // Opening the default directory would create it.
        Ok(RemoteStorageConfig { is_default_directory: false, ..config })
    }
}

impl Bucket {
    /// Reads the catalog, and then lists the segments, so that the listing has all that the catalog counts as copied.
    pub(super) async fn open(args: &StoreArgs) -> Outcome<Self> {
        let config = args.load()?;
        let handle = StoreHandle::open(&config).map_err(failed)?;
        let prefix = config.key_prefix.clone();
        let list = |directory: &str| {
            let mut inventory = Inventory::default();
            let listed = handle.list(&format!("{prefix}{directory}"), &mut |object| {
                inventory.add(&prefix, &object.key, object.bytes, object.modified_ms);
            });
            listed.map(|()| inventory).map_err(store_failure)
        };
        let (inventory, catalog, damage) = Default::default();
        let mut bucket = Self { config, inventory, catalog, damage, store: handle.store() };
        for object in list(cluster::DIRECTORY)?.cluster_objects {
            if let Some(json) =
                bucket.get_whole(object.key.clone(), object.bytes, CATALOG_BYTES_MAX).await?
            {
                bucket.damage.extend(bucket.catalog.add(&object, &json).err());
            }
        }
        bucket.inventory = list("")?;
        bucket.damage.extend(bucket.inventory.missing_catalog_objects());
        Ok(bucket)
    }

    /// The store's URL with the key prefix.
    pub(super) fn location(&self) -> String {
        format!(
            "{}/{}",
            self.config.backend.to_string().trim_end_matches('/'),
            self.config.key_prefix
        )
    }

    /// Reads a range of an object; `None` if the object does not exist.
    pub(super) async fn get(&self, key: String, range: Range<u64>) -> Outcome<Option<Bytes>> {
        if range.is_empty() {
            return Ok(Some(Bytes::new()));
        }
        match completion(|then| self.store.get(key, Some(range), then)).await? {
            Err(error) if error.kind == StoreErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(store_failure),
        }
    }

    /// Reads up to `limit` bytes of an object that was listed with `size`. An empty object has no valid range.
    pub(super) async fn get_whole(
        &self,
        key: String,
        size: u64,
        limit: u64,
    ) -> Outcome<Option<Bytes>> {
        self.get(key, 0..if size == 0 { 0 } else { limit }).await
    }

    pub(super) async fn delete(&self, keys: Vec<String>) -> Outcome {
        completion(|then| self.store.delete(keys, then)).await?.map_err(store_failure)
    }

    /// Forbids every cluster but the one with the store id `owner` to change a topic's objects.
    pub(super) async fn transfer(&self, topic_id: Uuid, owner: Option<Uuid>) -> Outcome {
        // This includes a cluster that has lost its identity: it would write one without the transfer.
        let mut store_ids: Vec<_> =
            self.inventory.cluster_objects.iter().map(|it| it.store_id).collect();
        // The owner is last, so that an interruption never leaves two.
        store_ids.sort_by_key(|id| (Some(*id) == owner, *id));
        store_ids.dedup();
        for store_id in store_ids {
            let key = cluster::key(&self.config.key_prefix, store_id, IDENTITY);
            let mut identity = match self.get(key.clone(), 0..CATALOG_BYTES_MAX).await? {
                Some(json) => serde_json::from_slice(&json).map_err(|error| {
                    failed(format_args!("{key} is corrupt: {error}; restore that object, or delete it if no topic was taken over from that cluster"))
                })?,
                None => Identity {
                    cluster_id: "unknown".to_owned(),
                    transferred_topics: <_>::default(),
                },
            };
            let is_changed = match Some(store_id) == owner {
                true => identity.transferred_topics.remove(&topic_id.to_string()),
                false => identity.transferred_topics.insert(topic_id.to_string()),
            };
            if is_changed {
                completion(|then| self.store.put(key, cluster::body(&identity), then))
                    .await?
                    .map_err(store_failure)?;
            }
        }
        Ok(())
    }
}

async fn completion<T: Send + 'static>(
    start: impl FnOnce(OnDone<T>),
) -> Outcome<Result<T, StoreError>> {
    let (sender, receiver) = oneshot::channel();
    start(Box::new(move |result| drop(sender.send(result))));
    receiver.await.map_err(|_| failed("internal error: the object store dropped a request"))
}

fn store_failure(error: StoreError) -> Failure {
    match error.kind {
        StoreErrorKind::NoBucket => {
            Failure::NotFound(format!("{error}; correct the store's URL, or mount the directory"))
        }
        _ => failed(format_args!("{error}; {}", error.remedy())),
    }
}
