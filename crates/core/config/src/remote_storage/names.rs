//! Classifies the settings under the prefixes of the storage plug-in and of the metadata manager.
//!
//! They have no rows in the key table: their prefixes are configurable, and, as in Kafka, `DescribeConfigs` and the
//! audit log hide the value of every setting without a row.

use super::{BACKEND_CLASS, PART_BYTES_MIN, URL, url};
use crate::advice;
use crate::broker::Settings;
use crate::error::Warning;
use crate::value::{split_list, trim};

/// The package of the plug-in's backend classes.
pub(super) const PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";

pub(super) const AWS_KEY_ID: &str = "storage.aws.access.key.id";
pub(super) const AWS_SECRET_KEY: &str = "storage.aws.secret.access.key";
pub(super) const AWS_SESSION_TOKEN: &str = "storage.aws.session.token";
pub(super) const AWS_PROVIDER: &str = "storage.aws.credentials.provider.class";
pub(super) const GCS_JSON: &str = "storage.gcs.credentials.json";
pub(super) const GCS_PART_SIZE: &str = "storage.gcs.resumable.upload.chunk.size";
pub(super) const AZURE_KEY: &str = "storage.azure.account.key";
pub(super) const AZURE_SAS: &str = "storage.azure.sas.token";
pub(super) const AZURE_CONNECTION: &str = "storage.azure.connection.string";
pub(super) const AZURE_PART_SIZE: &str = "storage.azure.upload.block.size";
pub(super) const TOPIC_PARTITIONS: &str = "remote.log.metadata.topic.num.partitions";
pub(super) const TOPIC_REPLICATION_FACTOR: &str = "remote.log.metadata.topic.replication.factor";
pub(super) const TOPIC_MIN_ISR: &str = "remote.log.metadata.topic.min.isr";
pub(super) const TOPIC_RETENTION_MS: &str = "remote.log.metadata.topic.retention.ms";

const SECRETS: [&str; 7] = [
    AWS_KEY_ID,
    AWS_SECRET_KEY,
    AWS_SESSION_TOKEN,
    GCS_JSON,
    AZURE_KEY,
    AZURE_SAS,
    AZURE_CONNECTION,
];

const PROXY: &str = "Ottla cannot reach the store through a SOCKS5 proxy, and would connect directly. \
     Remove the storage.proxy settings only if the broker may do that";
const SERVER_SIDE: &str = "Ottla does not send encryption or ACL options with uploads. Make them the \
     bucket's defaults, then remove the setting";

/// The keys of the storage plug-in. A name that ends with a dot stands for all keys that start with it.
pub(super) const STORAGE: &[(Use, &[&str])] = &[
    (
        Use::Read,
        &[
            BACKEND_CLASS,
            "chunk.size",
            "compression.enabled",
            "compression.heuristic.enabled",
            "custom.metadata.fields.include",
            "encryption.enabled",
            "key.prefix",
            "segment.format",
            "upload.rate.limit.bytes.per.second",
        ],
    ),
    (Use::ReadFor(Store::Directory), &["storage.root"]),
    (
        Use::ReadFor(Store::S3),
        &[
            AWS_KEY_ID,
            AWS_SECRET_KEY,
            AWS_SESSION_TOKEN,
            AWS_PROVIDER,
            "storage.aws.certificate.check.enabled",
            "storage.aws.checksum.check.enabled",
            "storage.aws.credentials.file",
            "storage.s3.api.call.attempt.timeout",
            "storage.s3.api.call.timeout",
            "storage.s3.bucket.name",
            "storage.s3.endpoint.url",
            "storage.s3.multipart.upload.part.size",
            "storage.s3.path.style.access.enabled",
            "storage.s3.region",
            "storage.s3.storage.class",
        ],
    ),
    (
        Use::ReadFor(Store::Gcs),
        &[
            GCS_JSON,
            GCS_PART_SIZE,
            "storage.gcs.bucket.name",
            "storage.gcs.credentials.default",
            "storage.gcs.credentials.path",
            "storage.gcs.endpoint.url",
        ],
    ),
    (
        Use::ReadFor(Store::Azure),
        &[
            AZURE_KEY,
            AZURE_SAS,
            AZURE_CONNECTION,
            AZURE_PART_SIZE,
            "storage.azure.account.name",
            "storage.azure.container.name",
            "storage.azure.endpoint.url",
        ],
    ),
    (
        Use::NoEffect,
        &[
            "fetch.chunk.cache.",
            "fetch.indexes.cache.",
            "fetch.manifest.cache.",
            "key.prefix.mask",
            "metrics.",
            "storage.overwrite.enabled",
            "storage.s3.legacy.md5.plugin.enabled",
            // These apply only with `encryption.enabled` or `segment.format`, which prevent startup.
            "encryption.key.",
            "iceberg.",
            "structure.provider.",
        ],
    ),
    (Use::Rejected(PROXY), &["storage.proxy."]),
];

/// The keys of Kafka's topic-based metadata manager. Ottla has no clients for it to configure.
const METADATA: &[(Use, &[&str])] = &[
    (Use::Read, &[TOPIC_PARTITIONS, TOPIC_REPLICATION_FACTOR, TOPIC_MIN_ISR, TOPIC_RETENTION_MS]),
    (
        Use::NoEffect,
        &[
            "remote.log.metadata.admin.",
            "remote.log.metadata.common.client.",
            "remote.log.metadata.consume.wait.ms",
            "remote.log.metadata.consumer.",
            "remote.log.metadata.initialization.retry.interval.ms",
            "remote.log.metadata.initialization.retry.max.timeout.ms",
            "remote.log.metadata.producer.",
        ],
    ),
];

/// A kind of store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    Directory,
    S3,
    Gcs,
    Azure,
}

/// The level of support for a plug-in setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Read,
    /// It is read with this store, and has no effect with another.
    ReadFor(Store),
    NoEffect,
    /// It prevents startup, for this reason.
    Rejected(&'static str),
    Unknown,
}

/// The plug-in settings among a node's static settings.
pub(crate) struct PluginNames<'a> {
    settings: &'a Settings,
    /// The prefix of the storage plug-in.
    pub(super) storage: &'a str,
    /// The prefix of the metadata manager.
    pub(super) metadata: &'a str,
}

impl Store {
    pub(super) const ALL: [Self; 4] = [Self::S3, Self::Gcs, Self::Azure, Self::Directory];

    pub(super) fn of_class(class: &str) -> Option<Self> {
        let name = class.strip_prefix(PACKAGE)?;
        Self::ALL.into_iter().find(|store| store.class() == name)
    }

    /// The backend class, after [`PACKAGE`].
    pub(super) const fn class(self) -> &'static str {
        match self {
            Self::Directory => "filesystem.FileSystemStorage",
            Self::S3 => "s3.S3Storage",
            Self::Gcs => "gcs.GcsStorage",
            Self::Azure => "azure.AzureBlobStorage",
        }
    }

    /// The key that names the directory, bucket or container.
    pub(super) const fn name_key(self) -> &'static str {
        match self {
            Self::Directory => "storage.root",
            Self::S3 => "storage.s3.bucket.name",
            Self::Gcs => "storage.gcs.bucket.name",
            Self::Azure => "storage.azure.container.name",
        }
    }
}

impl<'a> PluginNames<'a> {
    pub(crate) fn of(settings: &'a Settings) -> Self {
        let storage = text(settings, "remote.log.storage.manager.impl.prefix");
        let metadata = text(settings, "remote.log.metadata.manager.impl.prefix");
        Self {
            settings,
            storage: storage.unwrap_or("rsm.config."),
            metadata: metadata.unwrap_or("rlmm.config."),
        }
    }

    /// Whether a name has one of the prefixes and is not a broker key.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.classify(name).is_some()
    }

    /// Whether this node reads the value of a plug-in setting.
    pub(crate) fn is_read(&self, name: &str) -> bool {
        matches!(self.classify(name), Some(Use::Read | Use::ReadFor(_))) && self.is_used()
    }

    /// Whether a name is that of a credential for the store.
    pub(crate) fn is_secret(&self, name: &str) -> bool {
        name.strip_prefix(self.storage).is_some_and(is_secret)
    }

    /// The warnings about plug-in settings that are unknown, have no effect, or work differently in Ottla.
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        let (is_used, store) = (self.is_used(), self.store());
        let mut warnings = Vec::new();
        let mut unknown = Vec::new();
        let mut idle = Vec::new();
        for name in self.settings.keys() {
            match self.classify(name) {
                None => {}
                Some(_) if !is_used => idle.push(name.as_str()),
                Some(Use::NoEffect) => idle.push(name.as_str()),
                Some(Use::ReadFor(own)) if store.is_some_and(|store| store != own) => {
                    idle.push(name.as_str());
                }
                Some(Use::Unknown) => {
                    let message = format!("{name} is not a tiered storage setting; ignored");
                    unknown.push(Warning::unknown_key(message));
                }
                Some(Use::Read | Use::ReadFor(_) | Use::Rejected(_)) => {}
            }
        }
        if !idle.is_empty() {
            let whose =
                if is_used { "in Ottla" } else { "on a node that stores no remote segments" };
            let idle = idle.join(", ");
            warnings.push(format!("tiered storage settings without effect {whose}: {idle}"));
        }
        if is_used {
            warnings.extend(self.differences());
        } else if !is_enabled(self.settings) && text(self.settings, URL).is_some() {
            warnings.push(format!(
                "{URL} has no effect because remote.log.storage.system.enable is false"
            ));
        }
        unknown.into_iter().chain(warnings.into_iter().map(Warning::new)).collect()
    }

    pub(super) fn classify(&self, name: &str) -> Option<Use> {
        let (storage, metadata) =
            (name.strip_prefix(self.storage), name.strip_prefix(self.metadata));
        if storage.or(metadata).is_none() || advice::is_known(name) {
            return None;
        }
        let known = storage.and_then(|key| find(STORAGE, key));
        let known = known.or_else(|| find(METADATA, metadata?));
        Some(known.unwrap_or(if storage.is_some_and(is_server_side_option) {
            Use::Rejected(SERVER_SIDE)
        } else {
            Use::Unknown
        }))
    }

    /// Settings that Ottla applies, or ignores, with a result that the operator may not expect.
    fn differences(&self) -> Vec<String> {
        let own = |key: &str| text(self.settings, &format!("{}{key}", self.storage));
        let (prefix, mut all) = (self.storage, Vec::new());
        if own(AWS_PROVIDER).is_some_and(|class| !class.ends_with(".DefaultCredentialsProvider")) {
            all.push(format!(
                "{prefix}{AWS_PROVIDER} does not select one source: Ottla uses the first credentials \
                 that it finds in the environment, a web identity token, the container or the instance"
            ));
        }
        for key in [GCS_PART_SIZE, AZURE_PART_SIZE] {
            let bytes = own(key).and_then(|text| text.parse::<usize>().ok());
            if bytes.is_some_and(|bytes| bytes < PART_BYTES_MIN) {
                all.push(format!("{prefix}{key} is raised to the minimum of {PART_BYTES_MIN}"));
            }
        }
        if own(AZURE_KEY).is_some() && own(AZURE_SAS).is_some() {
            all.push(format!(
                "{prefix}{AZURE_SAS} has no effect because {prefix}{AZURE_KEY} is set"
            ));
        }
        let is_servers = |name: &&String| {
            name.starts_with(self.metadata) && name.ends_with(".bootstrap.servers")
        };
        if let Some(name) = self.settings.keys().find(is_servers) {
            all.push(format!(
                "Ottla reads __remote_log_metadata from its own cluster: if {name} names another \
                 cluster, the existing remote segments are unreadable"
            ));
        }
        all
    }

    /// Whether the node is a broker with tiered storage. Without `process.roles` it has both roles.
    fn is_used(&self) -> bool {
        let is_broker = |roles: &str| split_list(roles).iter().any(|role| role == "broker");
        is_enabled(self.settings) && text(self.settings, "process.roles").is_none_or(is_broker)
    }

    /// The selected store, if the settings name a valid one.
    fn store(&self) -> Option<Store> {
        match text(self.settings, URL) {
            Some(written) => url::parse(written).ok()?.map(|location| location.store),
            None => {
                Store::of_class(text(self.settings, &format!("{}{BACKEND_CLASS}", self.storage))?)
            }
        }
    }
}

/// Whether unparsed settings enable tiered storage.
pub(crate) fn is_enabled(settings: &Settings) -> bool {
    match settings.get("remote.log.storage.system.enable") {
        Some(flag) => trim(flag).eq_ignore_ascii_case("true"),
        None => text(settings, URL).is_some(),
    }
}

/// Whether a value includes the line of a store's credential, as it does after a stray backslash.
pub(crate) fn contains_secret_setting(value: &str) -> bool {
    value.contains('=') && SECRETS.iter().any(|key| value.contains(&format!("{key}=")))
}

/// Whether a key of the storage plug-in, without its prefix, is a credential.
pub(super) fn is_secret(key: &str) -> bool {
    SECRETS.contains(&key)
}

/// Forks of the plug-in have such keys. Ignoring one would store objects with less protection.
fn is_server_side_option(key: &str) -> bool {
    let is_protection = |word: &str| matches!(word, "sse" | "kms" | "encryption" | "acl");
    key.starts_with("storage.") && key.split('.').any(is_protection)
}

fn find(table: &[(Use, &[&str])], key: &str) -> Option<Use> {
    let covers = |name: &&str| *name == key || (name.ends_with('.') && key.starts_with(*name));
    table.iter().find(|(_, names)| names.iter().any(covers)).map(|(usage, _)| *usage)
}

fn text<'a>(settings: &'a Settings, name: &str) -> Option<&'a str> {
    settings.get(name).map(|text| trim(text)).filter(|text| !text.is_empty())
}
