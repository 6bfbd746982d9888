//! Compares the store of a running broker with the command's.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ottla_config::Backend;
use ottla_tiered::StoreFingerprint;

use crate::client::Cluster;
use crate::client::admin::configs::{ConfigEntry, ConfigResource, DescribeConfigsOptions};
use crate::failure::Outcome;
use crate::shared::store::bucket::{Bucket, URL};
use crate::shared::store::unknown::Unknown;

/// The ends of the names of the settings that select a bucket's server. DescribeConfigs hides their values.
const SERVER_SETTINGS: [&str; 3] = ["endpoint.url", "account.name", "connection.string"];

/// How a broker's store relates to the command's.
#[derive(Debug)]
pub(super) struct BrokerStore {
    broker: i32,
    /// The broker's `ottla.remote.storage.url`; empty if it is unset or hidden.
    url: String,
    /// Whether both use one bucket at one address; `None` if the broker hides that.
    pub(super) has_same_address: Option<bool>,
    pub(super) has_same_prefix: Option<bool>,
    /// Whether the URL names another bucket, and not perhaps another route to the same.
    pub(super) is_other_bucket: bool,
}

impl BrokerStore {
    /// Compares the fingerprints. Without one, as on earlier releases, only the visible `settings` are evidence.
    pub(super) async fn describe(
        cluster: &mut Cluster,
        broker: i32,
        settings: &[ConfigEntry],
        bucket: &Bucket,
    ) -> Outcome<Self> {
        let mut store = Self::from_settings(broker, settings, bucket);
        let options =
            DescribeConfigsOptions { keys: Some(&[StoreFingerprint::KEY]), ..Default::default() };
        let results = cluster.describe_configs(&[ConfigResource::broker(broker)], options).await?;
        let mut entries = results.iter().flat_map(|it| &it.configs);
        if let Some(entry) = entries.rfind(|it| it.name == StoreFingerprint::KEY) {
            let theirs = entry.value.as_deref().and_then(StoreFingerprint::parse);
            let both = theirs.zip(bucket.fingerprint().await);
            store.has_same_address = both.map(|(theirs, own)| theirs.bucket == own.bucket);
            store.has_same_prefix = both.map(|(theirs, own)| theirs.prefix == own.prefix);
        }
        Ok(store)
    }

    fn from_settings(broker: i32, settings: &[ConfigEntry], bucket: &Bucket) -> Self {
        let config = &bucket.config;
        let hides = |end: &str| settings.iter().any(|it| it.sensitive && it.name.ends_with(end));
        let url = settings.iter().find(|it| it.name == URL).and_then(|it| it.value.clone());
        let url = url.unwrap_or_default();
        let is_prefix_visible = !hides(URL) && !hides("key.prefix");
        let with_prefix = |prefix: &str, has_same_address: Option<bool>| Self {
            broker,
            url: url.clone(),
            has_same_address,
            has_same_prefix: is_prefix_visible.then_some(prefix == config.key_prefix),
            is_other_bucket: false,
        };
        if url.is_empty() {
            return with_prefix("", None);
        }
        if let Backend::Directory(root) = &config.backend
            && let Some(path) = directory_of(&url)
        {
            return with_prefix("", Some(is_same_file(path, root)));
        }
        let location = format!("{}/", url.trim_end_matches('/'));
        let own_bucket = format!("{}/", config.backend);
        let Some(prefix) = location.strip_prefix(&own_bucket) else {
            return Self {
                broker,
                url,
                has_same_address: Some(false),
                has_same_prefix: None,
                is_other_bucket: true,
            };
        };
        // The bucket has the same name, but a hidden setting may select another server.
        let may_use_other_server =
            names_server(&config.backend) || SERVER_SETTINGS.into_iter().any(hides);
        let has_same_address = if may_use_other_server { None } else { Some(true) };
        with_prefix(prefix, has_same_address)
    }

    /// Returns the broker's directory, unless that path leads to the command's directory on this host.
    pub(super) fn other_directory(&self, bucket: &Bucket) -> Option<&Path> {
        let Backend::Directory(root) = &bucket.config.backend else { return None };
        directory_of(&self.url).filter(|path| !is_same_file(path, root))
    }

    /// Returns the name of [`Self::difference`]. Accepting a hidden store must not excuse a broker that reveals another.
    pub(super) fn unknown(&self) -> Unknown {
        if [self.has_same_address, self.has_same_prefix].contains(&Some(false)) {
            Unknown::BrokerAddress
        } else {
            Unknown::BrokerStore
        }
    }

    /// Describes why the broker is not known to request the command's keys from the command's bucket.
    pub(super) fn difference(&self, bucket: &Bucket) -> Option<String> {
        let Self { broker, url, .. } = self;
        let own = bucket.location();
        if self.has_same_address == Some(true) && self.has_same_prefix == Some(true) {
            return None;
        }
        let has_other_address = self.has_same_address == Some(false);
        Some(if self.is_other_bucket {
            format!("broker {broker} uses {url}")
        } else if has_other_address && url.is_empty() {
            format!("broker {broker} uses another store than {own}")
        } else if has_other_address {
            format!("broker {broker} uses {url} at another endpoint, path or mount than {own}")
        } else if self.has_same_prefix == Some(false) {
            format!("broker {broker} uses another key prefix than {own}")
        } else {
            format!(
                "broker {broker} does not reveal its store: it runs Kafka or an earlier release, or has \
                 not found its directory"
            )
        })
    }
}

fn directory_of(url: &str) -> Option<&Path> {
    (url.starts_with('/') || url.starts_with("file:"))
        .then(|| Path::new(url.trim_start_matches("file:")))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    inode(one) == inode(other)
}

/// Whether more than its URL selects the bucket.
const fn names_server(backend: &Backend) -> bool {
    match backend {
        Backend::S3(s3) => s3.endpoint.is_some(),
        Backend::Gcs(gcs) => gcs.endpoint.is_some(),
        Backend::Azure(_) => true,
        Backend::Directory(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::BrokerConfig;

    use super::*;
    use crate::runtime::block_on;

    fn difference_from(url: &str, bucket: &Bucket) -> Option<String> {
        let setting = ConfigEntry {
            name: URL.to_owned(),
            value: Some(url.to_owned()),
            source: 0,
            read_only: true,
            sensitive: false,
            synonyms: Vec::new(),
            documentation: None,
        };
        BrokerStore::from_settings(1, &[setting], bucket).difference(bucket)
    }

    #[test]
    fn only_the_same_directory_and_key_prefix_count_as_the_same_store() {
        let own = ottla_testkit::scratch("own-store").display().to_string();
        let other = ottla_testkit::scratch("other-store").display().to_string();
        let settings = [("remote.log.storage.system.enable", "true"), (URL, own.as_str())];
        let (config, _) = BrokerConfig::load(None, &settings).unwrap();
        let mut bucket = block_on(Bucket::open_catalog(&config)).unwrap().unwrap();

        assert_eq!(difference_from(&own, &bucket), None);
        assert_eq!(difference_from("s3://logs", &bucket).unwrap(), "broker 1 uses s3://logs");
        assert!(difference_from(&other, &bucket).unwrap().contains("another endpoint, path"));
        assert!(difference_from("", &bucket).unwrap().contains("does not reveal its store"));
        bucket.config.key_prefix = "kafka/".to_owned();
        assert!(difference_from(&own, &bucket).unwrap().contains("another key prefix"));
    }
}
