//! Opens and lists an object store, and reads its catalog.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_config::{BrokerConfig, RemoteStorageConfig};
use ottla_objects::{Conditions, StoreHandle};
use ottla_protocol::Uuid;
use ottla_tiered::layout::cluster::{self, IDENTITY, Identity};
use ottla_tiered::layout::{CustomMetadata, Layout, Probe};
use ottla_tiered::restore::{Catalog, Inventory, TopicStatus};
use ottla_tiered::{OnDone, RemoteSegment, StoreError, StoreErrorKind, StoreFingerprint};
use tokio::sync::oneshot;

use crate::failure::{Failure, Outcome, failed};
use crate::shared::messages::warn;
use crate::shared::node_config::ConfigArgs;
use crate::time::now_millis;

pub(crate) const URL: &str = "ottla.remote.storage.url";
/// Brokers write no larger catalog object.
const CATALOG_BYTES_MAX: u64 = 64 << 20;
/// How long a broker may take between its first two catalog objects, before the second counts as missing.
const CATALOG_UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The store's address and credentials, as a broker has them.
#[derive(Debug, clap::Args)]
pub(crate) struct StoreArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Object store, such as s3://BUCKET/PREFIX; overrides ottla.remote.storage.url
    #[arg(long, value_name = "URL")]
    url: Option<String>,
}

/// An object store, and its contents when it was opened.
pub(crate) struct Bucket {
    pub(crate) config: RemoteStorageConfig,
    pub(crate) inventory: Inventory,
    pub(crate) catalog: Catalog,
    /// The corrupt or missing identities and catalog objects.
    pub(crate) damage: Vec<String>,
    /// When the command began to read the catalog, in milliseconds since 1970.
    pub(crate) opened_ms: i64,
    /// When the listing ended.
    pub(crate) listed_at: Instant,
    handle: StoreHandle,
}

impl StoreArgs {
    pub(crate) fn load(&self) -> Outcome<BrokerConfig> {
        let mut options = self.config.options();
        options.overrides.extend(self.url.clone().map(|url| (URL.to_owned(), url)));
        Ok(options.load().map_err(failed)?.config)
    }
}

impl Bucket {
    pub(crate) async fn open(args: &StoreArgs) -> Outcome<Self> {
        Self::open_for(&args.load()?).await
    }

    /// Reads the catalog, and then lists the segments, so that the listing has all that the catalog counts as copied.
    pub(crate) async fn open_for(broker: &BrokerConfig) -> Outcome<Self> {
        let mut bucket = Self::open_catalog(broker).await?;
        bucket.inventory = bucket.list("")?;
        bucket.listed_at = Instant::now();
        Ok(bucket)
    }

    /// Reads only the catalog of a broker's store.
    pub(crate) async fn open_catalog(broker: &BrokerConfig) -> Outcome<Self> {
        let config =
            RemoteStorageConfig::from_broker(broker).map_err(failed)?.ok_or_else(|| {
                Failure::Usage(
                    "no object store is configured; pass --url, or a broker's file with --config"
                        .to_owned(),
                )
            })?;
        // Opening the default directory would create it.
        let config = RemoteStorageConfig { is_default_directory: false, ..config };
        let handle = StoreHandle::open(&config).map_err(failed)?;
        let (inventory, catalog, damage) = Default::default();
        let mut bucket = Self {
            config,
            inventory,
            catalog,
            damage,
            opened_ms: now_millis(),
            listed_at: Instant::now(),
            handle,
        };
        let listing = bucket.list_catalog().await?;
        bucket.damage.extend(listing.missing_catalog_objects());
        for object in listing.cluster_objects {
            if let Some(json) =
                bucket.get_whole(object.key.clone(), object.bytes, CATALOG_BYTES_MAX).await?
            {
                bucket.damage.extend(bucket.catalog.add(&object, &json).err());
            }
        }
        bucket.listed_at = Instant::now();
        Ok(bucket)
    }

    /// Lists the clusters' objects, and waits for a broker that has uploaded only one of its pair.
    async fn list_catalog(&self) -> Outcome<Inventory> {
        let deadline = Instant::now() + CATALOG_UPLOAD_TIMEOUT;
        let mut has_warned = false;
        loop {
            let listing = self.list(cluster::DIRECTORY)?;
            let missing = listing.missing_catalog_objects().next();
            let Some(key) = missing else { return Ok(listing) };
            if Instant::now() >= deadline {
                return Ok(listing);
            }
            if !std::mem::replace(&mut has_warned, true) {
                let seconds = CATALOG_UPLOAD_TIMEOUT.as_secs();
                warn(&format!("waiting up to {seconds} s for a broker to upload {key:?}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn list(&self, directory: &str) -> Outcome<Inventory> {
        self.list_under(&self.config.key_prefix, directory)
    }

    /// Lists the objects of one segment, under the keys that a broker requests.
    pub(crate) fn list_segment(&self, segment: &RemoteSegment) -> Outcome<Inventory> {
        let prefix = pinned_prefix(segment).unwrap_or_else(|| self.config.key_prefix.clone());
        let key = Layout::new(&self.config).keys(segment).pop().unwrap_or_default();
        let path = key.strip_prefix(&prefix).and_then(|it| it.rsplit_once('.'));
        self.list_under(&prefix, path.map_or(&*key, |(path, _)| path))
    }

    fn list_under(&self, prefix: &str, directory: &str) -> Outcome<Inventory> {
        let mut inventory = Inventory::default();
        let listed = self.handle.list(&format!("{prefix}{directory}"), &mut |object| {
            inventory.add(prefix, &object.key, object.bytes, object.modified_ms);
        });
        listed.map(|()| inventory).map_err(store_failure)
    }

    /// The store's URL with the key prefix.
    pub(crate) fn location(&self) -> String {
        format!(
            "{}/{}",
            self.config.backend.to_string().trim_end_matches('/'),
            self.config.key_prefix
        )
    }

    /// Identifies the store as a broker does.
    pub(crate) async fn fingerprint(&self) -> Option<StoreFingerprint> {
        let store = self.handle.store();
        if store.fingerprint().is_none() {
            // The check locates a directory even if it then fails for lack of write access.
            drop(completion(|then| store.check(then)).await);
        }
        store.fingerprint()
    }

    /// Tries the writes of [`Self::update_identity`] on a scratch object, beside the identity of `store_id`.
    pub(crate) async fn try_conditions(&self, store_id: Option<Uuid>) -> Outcome<Conditions> {
        let prefix = &self.config.key_prefix;
        let name = format!("ottla-check-{}", ottla_server::random_uuid());
        let key = store_id
            .map_or_else(|| format!("{prefix}{name}"), |id| cluster::key(prefix, id, &name));
        let found = self.handle.try_conditions(&key).map_err(store_failure);
        if let Err(failure) = self.delete(vec![key.clone()]).await {
            warn(&format!("{key} may remain in the store, and is safe to delete: {failure}"));
        }
        found
    }

    /// Whether the cluster with `store_id` is fenced for a topic, or has lost that fence and another one owns it.
    pub(crate) fn is_contested(&self, store_id: Option<Uuid>, topic_id: Uuid) -> bool {
        let topic = self.catalog.topic(topic_id, &self.inventory);
        let owner = topic.filter(|it| it.status == TopicStatus::Tiered).and_then(|it| it.owner());
        store_id.is_some_and(|own| {
            self.catalog.has_transferred(own, topic_id) || owner.is_some_and(|id| id != own)
        })
    }

    /// Reads a range of an object; `None` if the object does not exist.
    pub(crate) async fn get(&self, key: String, range: Range<u64>) -> Outcome<Option<Bytes>> {
        if range.is_empty() {
            return Ok(Some(Bytes::new()));
        }
        match completion(|then| self.handle.store().get(key, Some(range), then)).await? {
            Err(error) if error.kind == StoreErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(store_failure),
        }
    }

    /// Reads up to `limit` bytes of an object that was listed with `size`. An empty object has no valid range.
    pub(crate) async fn get_whole(
        &self,
        key: String,
        size: u64,
        limit: u64,
    ) -> Outcome<Option<Bytes>> {
        self.get(key, 0..if size == 0 { 0 } else { limit }).await
    }

    pub(crate) async fn delete(&self, keys: Vec<String>) -> Outcome {
        completion(|then| self.handle.store().delete(keys, then)).await?.map_err(store_failure)
    }

    /// Describes a missing or truncated object of a segment, without relying on the listing.
    pub(crate) async fn probe(&self, segment: &RemoteSegment) -> Outcome<Option<String>> {
        let (layout, store) = (Layout::new(&self.config), self.handle.store());
        match completion(|then| layout.probe(&store, segment, Probe::Size, then)).await? {
            Err(error) if error.kind == StoreErrorKind::NotFound => Ok(Some(error.message)),
            result => result.map(|()| None).map_err(store_failure),
        }
    }

    /// Lists the clusters again. They include one that has lost its identity, and would write one without a fence.
    pub(crate) fn store_ids(&self) -> Outcome<BTreeSet<Uuid>> {
        Ok(self.list(cluster::DIRECTORY)?.cluster_objects.iter().map(|it| it.store_id).collect())
    }

    /// Changes a cluster's identity atomically. `change` may run repeatedly, and returns whether it has changed anything.
    pub(crate) fn update_identity(
        &self,
        store_id: Uuid,
        mut change: impl FnMut(&mut Identity) -> bool,
    ) -> Outcome {
        let key = cluster::key(&self.config.key_prefix, store_id, IDENTITY);
        let mut result = Ok(());
        let mut apply = |json: Option<&[u8]>| {
            let lost = Identity { cluster_id: "unknown".to_owned(), ..Identity::default() };
            let mut identity = json.map_or(Ok(lost), serde_json::from_slice)?;
            let has_changed = change(&mut identity);
            if has_changed {
                serde_json::to_vec(&identity).map(|json| Some(Bytes::from(json)))
            } else {
                Ok(None)
            }
        };
        self.handle
            .update(&key, &mut |json| match apply(json) {
                Ok(changed) => changed,
                Err(error) => {
                    result = Err(error);
                    None
                }
            })
            .map_err(store_failure)?;
        result.map_err(|error| {
            failed(format_args!("{key} is corrupt: {error}; restore that object, or delete it if no topic was taken over from that cluster"))
        })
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

/// Returns the key prefix in a segment's metadata, which brokers prefer to their own.
pub(crate) fn pinned_prefix(segment: &RemoteSegment) -> Option<String> {
    CustomMetadata::decode(segment.custom_metadata.as_deref()?)?.prefix
}
