//! The `meta.properties` file, which holds a log directory's cluster, node and directory ids, like
//! Kafka's `MetaProperties`.

use std::fmt;
use std::path::{Path, PathBuf};

use ottla_config::properties;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

use super::{DirsError, files};
use crate::disk::Disk;

/// The name of the file that identifies a log directory.
pub const META_PROPERTIES: &str = "meta.properties";

/// The `meta.properties` version that a newly formatted directory gets.
const VERSION: &str = "1";
/// The `meta.properties` version that a ZooKeeper-based broker writes. It has `broker.id` instead
/// of `node.id`. Kafka keeps this version after the migration to KRaft.
const ZOOKEEPER_VERSION: &str = "0";

/// Directory ids below this value are reserved (KIP-858).
const RESERVED_IDS: u128 = 100;

/// The content of a log directory's `meta.properties`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaProperties {
    /// The id of the cluster that owns the directory.
    pub cluster_id: String,
    /// The id of the node that owns the directory.
    pub node_id: BrokerId,
    /// `directory.id`; directories older than KIP-858 have none.
    pub directory_id: Option<Uuid>,
    /// The additional properties to preserve when `meta.properties` is rewritten. These are the
    /// unrecognized properties and, for a version 0 file, `version`.
    pub unknown: Vec<(String, String)>,
}

impl MetaProperties {
    /// Reads `meta.properties` in `dir`. Returns `None` if the directory is unformatted.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, DirsError> {
        let path = dir.join(META_PROPERTIES);
        let Some(text) = files::read_text(disk, &path)? else { return Ok(None) };
        Self::parse(&text).map(Some).map_err(|what| malformed(path, &what))
    }

    /// Atomically creates or replaces `meta.properties` in `dir`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DirsError> {
        files::replace(disk, &dir.join(META_PROPERTIES), self.to_string().as_bytes())
    }

    /// Whether a ZooKeeper-based broker created the directory.
    pub(super) fn predates_kraft(&self) -> bool {
        self.unknown.iter().any(|(key, value)| key == "version" && value == ZOOKEEPER_VERSION)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let properties = properties::parse(text).map_err(|error| error.to_string())?;
        let version = properties.iter().rfind(|property| property.key == "version");
        let (id_key, mut unknown) = match version.map(|property| property.value.trim()) {
            Some(VERSION) => ("node.id", Vec::new()),
            Some(ZOOKEEPER_VERSION) => {
                ("broker.id", vec![("version".to_owned(), ZOOKEEPER_VERSION.to_owned())])
            }
            Some(other) => return Err(format!("unsupported version {other:?}, expected 0 or 1")),
            None => return Err("version is missing".into()),
        };
        let (mut cluster_id, mut node_id, mut directory_id) = (None, None, None);
        for property in properties {
            let value = property.value.trim().to_owned();
            match property.key.as_str() {
                "version" => {}
                "cluster.id" => cluster_id = Some(value).filter(|value| !value.is_empty()),
                key if key == id_key => node_id = Some(parse_node_id(key, &value)?),
                "directory.id" => directory_id = Some(parse_directory_id(&value)?),
                _ => unknown.push((property.key, property.value)),
            }
        }
        Ok(Self {
            cluster_id: cluster_id.ok_or("cluster.id is missing")?,
            node_id: node_id.ok_or_else(|| format!("{id_key} is missing"))?,
            directory_id,
            unknown,
        })
    }
}

impl fmt::Display for MetaProperties {
    /// Formats the properties in Kafka's order, without Kafka's timestamp comment.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node_id = self.node_id.to_string();
        let directory_id = self.directory_id.map(|id| id.to_string());
        let id_key = if self.predates_kraft() { "broker.id" } else { "node.id" };
        let mut pairs = vec![(id_key, node_id.as_str())];
        pairs.extend(directory_id.as_deref().map(|id| ("directory.id", id)));
        pairs.extend((!self.predates_kraft()).then_some(("version", VERSION)));
        pairs.push(("cluster.id", &self.cluster_id));
        pairs.extend(self.unknown.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        write!(f, "#\n{}", properties::render(pairs))
    }
}

/// Whether `id` is a reserved directory id.
pub(super) fn is_reserved(id: Uuid) -> bool {
    u128::from_be_bytes(id.0) < RESERVED_IDS
}

fn parse_node_id(key: &str, text: &str) -> Result<BrokerId, String> {
    let id = text.parse().ok().filter(|&id: &i32| id >= 0);
    id.map(BrokerId).ok_or_else(|| format!("{key} is {text:?}, expected a non-negative integer"))
}

fn parse_directory_id(text: &str) -> Result<Uuid, String> {
    let id: Uuid = text.parse().map_err(|error| format!("directory.id: {error}"))?;
    if is_reserved(id) {
        return Err(format!("directory.id {id} is reserved"));
    }
    Ok(id)
}

fn malformed(path: PathBuf, what: &str) -> DirsError {
    let what = format!(
        "{what}; restore it from another directory of this node (only directory.id differs)"
    );
    DirsError::Malformed { path, what }
}
