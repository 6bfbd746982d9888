//! Reads the `server.properties` that the user mounted or edited.

use std::io::ErrorKind;

use ottla_config::{properties, settings_of_file};

use super::defaults::Settings;
use crate::failure::{Failure, Outcome};

/// The paths where Kafka's images look for a configuration file, in order of preference.
const PATHS: [&str; 4] = [
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/server.properties",
];

/// Paths that only some images read. Loading them could change the data directory of an existing node.
const UNREAD_PATHS: [&str; 5] = [
    "/etc/kafka/docker/server.properties",
    "/etc/kafka/kraft/server.properties",
    "/etc/kafka/server.properties",
    "/kafka/config/server.properties",
    "/opt/kafka/config/kraft/server.properties",
];

/// The settings that only the first file may set, so that an existing node keeps its data.
const DATA_KEYS: [&str; 5] = ["log.dir", "log.dirs", "metadata.log.dir", "broker.id", "node.id"];

/// The lines of the image's example files, written by `docker/build`.
const STOCK: &str = "/usr/share/ottla/stock.properties";

/// In the image, tells the user of `kafka-server-start` what only the default command does.
pub(crate) fn print_server_start_note(file: &str) {
    if std::path::Path::new(STOCK).exists() && file != super::PROPERTIES {
        println!(
            "ottla: kafka-server-start takes its settings only from {file}. To apply KAFKA_* \
             variables, replace ZooKeeper and format the volume, remove the container's command \
             and mount the file at {}",
            PATHS[0]
        );
    }
}

/// The settings of the first file that the user supplied, and the changes to the example file. `variables` override them.
pub(super) fn settings(variables: &Settings) -> Outcome<Settings> {
    let stock = std::fs::read_to_string(STOCK).unwrap_or_default();
    for path in UNREAD_PATHS {
        if read(path, &stock) != Ok(None) {
            println!("ottla: {path}: ignored; to apply it, mount it at {}", PATHS[0]);
        }
    }
    load(&PATHS, &stock, variables)
}

fn load(paths: &[&str], stock: &str, variables: &Settings) -> Outcome<Settings> {
    let (mut all, mut texts) = (Settings::new(), Vec::new());
    for path in paths {
        let failed = |error: String| Failure::Failed(format!("failed to read {path}: {error}"));
        let is_first = texts.is_empty();
        let file = read(path, stock);
        // Skip a file that was already seen: in the image, /opt/bitnami/kafka is a link to /opt/kafka.
        if file == Ok(None) || texts.contains(&file) {
            continue;
        }
        texts.push(file.clone());
        // After the first file, only an edited example file applies. Init scripts edit that path, because
        // Bitnami's image has a copy of the mounted file there.
        if !is_first && !std::fs::read_to_string(path).is_ok_and(|text| is_example(&text, stock)) {
            println!("ottla: {path}: ignored; move its settings to the file that was loaded");
            continue;
        }
        let text = file.map_err(failed)?.unwrap_or_default();
        if is_first {
            ottla_server::check_directory_names(&text, |key| variables.contains_key(key))
                .map_err(|error| failed(error.to_string()))?;
        }
        let (mut settings, warning) =
            settings_of_file(&text).map_err(|error| failed(error.to_string()))?;
        println!("ottla: loaded {path}");
        if let Some(warning) = warning {
            println!("ottla: {path}: {warning}");
        }
        for key in DATA_KEYS {
            if !is_first && settings.remove(key).is_some() {
                println!("ottla: {path}: {key}: ignored; set it in the mounted file");
            }
        }
        all.extend(settings);
    }
    Ok(all)
}

/// Whether `text` is one of the image's example files, edited or not. Its first line identifies it.
fn is_example(text: &str, stock: &str) -> bool {
    text.lines().next() == stock.lines().next()
}

/// The text that the user supplied at `path`; `None` if there is no file, or only an unchanged example file.
fn read(path: &str, stock: &str) -> Result<Option<String>, String> {
    use ErrorKind::{IsADirectory, NotADirectory, NotFound};
    match std::fs::read(path) {
        Ok(bytes) => {
            let text = properties::decode(&bytes).map_err(|error| error.to_string())?;
            Ok(without_stock(&text, stock))
        }
        // Docker mounts a directory if the host's file is missing.
        Err(error) if matches!(error.kind(), NotFound | IsADirectory | NotADirectory) => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Blanks the unchanged lines of an example file, which would override the defaults that follow from the
/// variables. Returns `None` if no line has changed.
fn without_stock(text: &str, stock: &str) -> Option<String> {
    if !is_example(text, stock) {
        return Some(text.to_owned());
    }
    let mut unseen: Vec<_> = stock.lines().collect();
    let changed = |line| {
        let unchanged =
            unseen.iter().position(|known| *known == line).map(|at| unseen.swap_remove(at));
        if unchanged.is_some() { "" } else { line }
    };
    let text = text.lines().map(changed).collect::<Vec<_>>().join("\n");
    (!text.trim().is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_to_the_example_file_override_a_mounted_file() {
        let dir = ottla_testkit::scratch("image-mounted-files");
        let paths = [
            ("mounted", "num.partitions=1\nsuper.users=1"),
            ("other", "broker.rack=1"),
            ("example", "# Example\nnum.partitions=0\nsuper.users=2\nlog.dirs=/x"),
        ]
        .map(|(name, text)| {
            std::fs::write(dir.join(name), text).unwrap();
            dir.join(name).display().to_string()
        });
        let settings = load(
            &paths.each_ref().map(String::as_str),
            "# Example\nnum.partitions=0\n",
            &Settings::new(),
        )
        .unwrap();
        assert_eq!(
            Vec::from_iter(settings),
            [("num.partitions".into(), "1".into()), ("super.users".into(), "2".into())]
        );
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn only_the_changes_to_an_example_file_apply() {
        let stock = "# Example\na=1\nb=2\n";
        assert_eq!(without_stock(stock, stock), None);
        assert_eq!(without_stock("# Example\na=1\nb=3\nc=4\n", stock).unwrap(), "\n\nb=3\nc=4");
        assert_eq!(without_stock("a=1\n", stock).unwrap(), "a=1\n");
    }
}
