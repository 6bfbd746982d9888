//! Chooses the data directory when `log.dirs` is not set, and explains misplaced or unwritable data.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ottla_storage::dirs::META_PROPERTIES;
use rustix::fs::{Access, access};

use super::defaults::{Settings, list};
use super::environment::{Environment, LOG_DIR};
use super::host;

/// The directory of Confluent's image.
const DEFAULT: &str = "/var/lib/kafka/data";
const BITNAMI: &str = "/bitnami/kafka/data";
/// The directories in Kafka's own configuration files.
const TEMPORARY: [&str; 2] = ["/tmp/kraft-combined-logs", "/tmp/kafka-logs"];

/// The state of a directory, which need not exist.
#[derive(Clone, Copy)]
pub(super) struct DirState {
    has_data: bool,
    is_mounted: bool,
    is_writable: bool,
}

impl DirState {
    pub(super) fn of(dir: &str) -> Self {
        let existing = nearest_existing(Path::new(dir));
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let is_mounted = device(existing) != device(Path::new("/"));
        // A volume that this user cannot search may hold data.
        let has_data = Path::new(dir).join(META_PROPERTIES).try_exists().unwrap_or(is_mounted);
        Self { has_data, is_mounted, is_writable: is_writable(existing) }
    }
}

/// Sets the data directory unless `log.dirs` names one. Returns notes for the user.
pub(super) fn complete(
    settings: &mut Settings,
    environment: &Environment,
    state: &dyn Fn(&str) -> DirState,
) -> Vec<String> {
    let stored = stored_under_kafka();
    let mut vendors = vendor_dirs(settings, environment, &stored);
    let known_dirs: Vec<_> = vendors.iter().chain(&stored).cloned().collect();
    if state(DEFAULT).is_mounted {
        vendors.retain(|dir| !dir.starts_with("/kafka/") || state(dir).is_writable);
    }
    let requested = environment.log_dir.as_deref();
    let is_bitnami = environment.is_bitnami || state(BITNAMI).is_mounted;
    let is_configured = !configured(settings).is_empty();
    if !is_configured {
        // Bitnami's image keeps text logs in the requested directory, so that counts only if it already has data.
        let candidate = requested.filter(|dir| !is_bitnami || state(first(dir)).has_data);
        settings.insert("log.dirs".to_owned(), choose(candidate, &vendors, state).to_owned());
    }
    let dirs = configured(settings);
    let chosen = dirs.join(",");
    let mut notes = Vec::new();
    if let Some(requested) = requested.filter(|dir| first(dir) != first(&chosen)) {
        let chosen_has_data = state(first(&chosen)).has_data;
        let reason = if is_configured {
            "another setting names the data directory"
        } else if is_bitnami {
            "Bitnami's image uses it for text logs"
        } else if chosen_has_data {
            "this node already has data"
        } else if state(first(requested)).is_writable {
            "a data volume is mounted elsewhere"
        } else {
            "it is not writable"
        };
        notes.push(format!(
            "{LOG_DIR}={requested}: ignored, because {reason}; the data is in {chosen}. To change \
             that, move the data and set KAFKA_LOG_DIRS"
        ));
    }
    if let Some(other) = known_dirs.iter().find(|dir| state(dir).has_data)
        && !dirs.iter().any(|dir| state(dir).has_data)
    {
        notes.push(format!(
            "{chosen} is empty, but {other} holds a node's data; to use it, set \
             KAFKA_LOG_DIRS={other}"
        ));
    }
    notes.extend(missing_volume(settings, &vendors, state));
    notes
}

/// The warning for a node that keeps its data in the container's own file system. The image
/// declares no volume, because one would hide the data of those who mount a parent directory.
fn missing_volume(
    settings: &Settings,
    vendors: &[String],
    state: &dyn Fn(&str) -> DirState,
) -> Option<String> {
    let mut dirs = list(settings, "metadata.log.dir");
    let stores_only_metadata = list(settings, "process.roles") == ["controller"];
    if dirs.is_empty() || !stores_only_metadata {
        dirs = configured(settings);
    }
    if dirs.iter().any(|dir| state(dir).is_mounted) {
        return None;
    }
    let is_volume = |dir: &&String| !TEMPORARY.contains(&dir.as_str()) && state(dir).is_mounted;
    let remedy = match vendors.iter().find(is_volume) {
        Some(volume) => format!("to use the mounted volume, set KAFKA_LOG_DIRS={volume}"),
        None => "to keep the data, stop the container, copy that directory to a volume, and mount \
                 the volume there. If Confluent's or Apache's image ran here before, its data may \
                 be in an anonymous volume, which this image does not attach; mount that instead"
            .to_owned(),
    };
    let dirs = dirs.join(",");
    Some(format!("{dirs} is not on a volume, so its data is deleted with the container; {remedy}"))
}

/// The data directories that the settings name.
pub(super) fn configured(settings: &Settings) -> Vec<String> {
    let dirs = list(settings, "log.dirs");
    if dirs.is_empty() { list(settings, "log.dir") } else { dirs }
}

/// Whether any directory of the node belongs to a cluster.
pub(super) fn is_formatted(settings: &Settings) -> bool {
    let dirs = [configured(settings), list(settings, "metadata.log.dir")];
    dirs.iter().flatten().any(|dir| DirState::of(dir).has_data)
}

/// Ignores Debezium's `NODE_ROLE=controller` for a node with replicas, which has run without applying it.
pub(super) fn keep_broker_role(
    settings: &mut Settings,
    environment: &Environment,
) -> Option<String> {
    let (role, variable) = environment.settings.get("process.roles")?;
    let dir = configured(settings)
        .into_iter()
        .find(|dir| role == "controller" && variable == "NODE_ROLE" && host::has_replicas(dir))?;
    settings.remove("process.roles");
    Some(format!(
        "NODE_ROLE=controller: ignored, because {dir} holds replicas; set \
         KAFKA_PROCESS_ROLES to override"
    ))
}

/// If this process cannot write to `dir` or one of its entries, names the owner and the remedy.
pub(super) fn ownership_advice(dir: &str) -> Option<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut paths = [nearest_existing(Path::new(dir)).to_owned()].into_iter().chain(entries);
    let path = paths.find(|path| !path.ends_with("lost+found") && !is_writable(path))?;
    let (owner, user) = (path.metadata().ok()?.uid(), rustix::process::geteuid().as_raw());
    (owner != user).then(|| {
        format!(
            "{} belongs to user {owner}, but the container runs as user {user}; set `user: \
             \"{owner}\"` in Compose (`--user` in Docker, `runAsUser` in Kubernetes), or run `chown \
             -R {user}` on the volume",
            path.display()
        )
    })
}

/// The default directories of Kafka's images, in order of preference. Those under /kafka are Debezium's and
/// wurstmeister's. Their names change with the variables and the host name, so this node's `stored` ones follow.
fn vendor_dirs(settings: &Settings, environment: &Environment, stored: &[String]) -> Vec<String> {
    let id = |key: &&str| settings.get(*key)?.trim().parse().ok().filter(|id| *id >= 0);
    let given = ["node.id", "broker.id"].iter().find_map(id).or(environment.node_id);
    let is_own =
        |dir: &&String| host::node_id(dir).is_some_and(|id| given.is_none_or(|own| own == id));
    let id = given.unwrap_or(1);
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    let fixed = [DEFAULT, BITNAMI].into_iter().chain(TEMPORARY).map(str::to_owned);
    fixed
        .chain([format!("/kafka/data/{id}"), format!("/kafka/kafka-logs-{host}")])
        .chain(stored.iter().filter(is_own).cloned())
        .collect()
}

/// The formatted directories in Debezium's and wurstmeister's volumes.
fn stored_under_kafka() -> Vec<String> {
    let entries =
        ["/kafka/data", "/kafka"].into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    let formatted =
        entries.map(|entry| entry.path()).filter(|dir| dir.join(META_PROPERTIES).exists());
    let mut dirs: Vec<_> = formatted.map(|dir| dir.display().to_string()).collect();
    dirs.sort();
    dirs
}

/// Prefers existing data, then a volume, then the requested directory. Data in a vendor's directory comes
/// first, because a node may have run there while `KAFKA_LOG_DIR` was set.
fn choose<'a>(
    requested: Option<&'a str>,
    vendors: &'a [String],
    state: &dyn Fn(&str) -> DirState,
) -> &'a str {
    let rank = |dir: &&str| {
        let DirState { has_data, is_mounted, is_writable } = state(first(dir));
        let is_preferred = !has_data && is_writable && Some(*dir) == requested;
        // A mount on /tmp is usually scratch space.
        let is_scratch = !has_data && is_mounted && dir.starts_with("/tmp/");
        // Users also mount their scripts on /kafka.
        let is_unrelated =
            !has_data && !is_writable && dir.starts_with("/kafka/") && Some(*dir) != requested;
        // The lowest rank wins, and `false` sorts first.
        (!has_data, !is_mounted || is_unrelated, is_scratch, !is_preferred)
    };
    vendors.iter().map(String::as_str).chain(requested).min_by_key(rank).unwrap_or(DEFAULT)
}

/// The first of a comma-separated list of directories.
fn first(dirs: &str) -> &str {
    dirs.split(',').next().unwrap_or(dirs).trim()
}

fn nearest_existing(path: &Path) -> &Path {
    path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."))
}

fn is_writable(path: &Path) -> bool {
    access(path, Access::WRITE_OK).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_data_wins_then_a_volume_then_the_variable() {
        // Variables, directories with data, mount points, the choice, and a part of the note.
        for row @ (variables, data, mounts, want, note) in [
            ("", "", "", DEFAULT, "anonymous volume"),
            ("", DEFAULT, "", DEFAULT, "copy that directory to a volume"),
            ("", "", "/var", DEFAULT, ""),
            ("KAFKA_METADATA_LOG_DIR=/m", "", "/m", DEFAULT, "not on a volume"),
            ("KAFKA_METADATA_LOG_DIR=/m KAFKA_PROCESS_ROLES=controller", "", "/m", DEFAULT, ""),
            ("", "", "/bitnami", BITNAMI, ""),
            ("", "/tmp/kafka-logs", "/bitnami", "/tmp/kafka-logs", "not on a volume"),
            ("NODE_ID=2", "", "/tmp /kafka", "/kafka/data/2", ""),
            ("", "/tmp/kafka-logs", "/tmp /kafka", "/tmp/kafka-logs", ""),
            ("KAFKA_LOG_DIR=/d", "", "", "/d", "/d is not on a volume"),
            ("KAFKA_LOG_DIR=/d", "", "/d /var", "/d", ""),
            ("KAFKA_LOG_DIR=/d,/e", "/d", "/d /var", "/d,/e", ""),
            ("KAFKA_LOG_DIR=/d", DEFAULT, "/d", DEFAULT, "already has data"),
            ("KAFKA_LOG_DIR=/d", "/d /var", "/d /var", DEFAULT, "already has data"),
            ("KAFKA_LOG_DIR=/d", "", "/var", DEFAULT, "mounted elsewhere"),
            ("KAFKA_LOG_DIR=/tmp/d", "", "/tmp /var", DEFAULT, "mounted elsewhere"),
            ("KAFKA_LOG_DIR=/tmp/d", "", "/tmp", "/tmp/d", ""),
            ("KAFKA_LOG_DIRS=/e", DEFAULT, "", "/e", "holds a node's data"),
            ("NODE_ID=9", "", "/kafka/data", DEFAULT, "not on a volume"),
            ("NODE_ID=9", "/kafka/data/9", "/kafka /var", DEFAULT, "holds a node's data"),
            ("KAFKA_LOG_DIR=/root", "", "", DEFAULT, "not writable"),
            ("KAFKA_LOG_DIR=/root", "", "/root", "/root", ""),
            ("KAFKA_LOG_DIR=/d", "", "/d /bitnami", BITNAMI, "text logs"),
            ("KAFKA_LOG_DIR=/d KAFKA_CFG_NODE_ID=0", "", "/d", DEFAULT, "text logs"),
            ("KAFKA_LOG_DIR=/d KAFKA_CFG_NODE_ID=0", "/d", "/d", "/d", ""),
            ("KAFKA_LOG_DIR=/d KAFKA_LOG_DIRS=/e", "", "", "/e", "another setting"),
            ("KAFKA_LOG_DIRS=/e", "", "/var", "/e", "KAFKA_LOG_DIRS=/var/lib/kafka/data"),
        ] {
            let environment = Environment::of(variables);
            let mut settings = environment.values().collect();
            let is_in =
                |list: &str, dir: &str| list.split_whitespace().any(|one| dir.starts_with(one));
            let notes = complete(&mut settings, &environment, &|dir| DirState {
                has_data: is_in(data, dir),
                is_mounted: is_in(mounts, dir),
                is_writable: !["/root", "/kafka/data/9"].contains(&dir),
            });
            assert_eq!(settings["log.dirs"], want, "{row:?}");
            assert_eq!(notes.is_empty(), note.is_empty(), "{row:?}: {notes:?}");
            assert!(notes.concat().contains(note), "{row:?}: {notes:?}");
        }
    }

    #[test]
    fn a_missing_directory_is_on_the_file_system_of_its_ancestor() {
        assert!(DirState::of("/dev/none/such").is_mounted);
        assert!(!DirState::of("/none/such").is_mounted);
    }
}
