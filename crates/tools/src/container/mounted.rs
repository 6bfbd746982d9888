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

/// The settings of the first file that the user supplied.
pub(super) fn settings() -> Outcome<Settings> {
    let stock = std::fs::read_to_string(STOCK).unwrap_or_default();
    for path in UNREAD_PATHS {
        if read(path, &stock) != Ok(None) {
            println!("ottla: {path}: ignored; to apply it, mount it at {}", PATHS[0]);
        }
    }
    for path in PATHS {
        let failed = |error: String| Failure::Failed(format!("failed to read {path}: {error}"));
        let Some(text) = read(path, &stock).map_err(failed)? else { continue };
        let (settings, warning) =
            settings_of_file(&text).map_err(|error| failed(error.to_string()))?;
        println!("ottla: loaded {path}");
        if let Some(warning) = warning {
            println!("ottla: {path}: {warning}");
        }
        return Ok(settings);
    }
    Ok(Settings::new())
}

fn read(path: &str, stock: &str) -> Result<Option<String>, String> {
    use ErrorKind::{IsADirectory, NotADirectory, NotFound};
    match std::fs::read(path) {
        Ok(bytes) => {
            let decoded = properties::decode(&bytes).map_err(|error| error.to_string())?;
            Ok(without_stock(&decoded.text, stock))
        }
        // Docker mounts a directory if the host's file is missing.
        Err(error) if matches!(error.kind(), NotFound | IsADirectory | NotADirectory) => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Blanks the unchanged lines of an example file, which would override the defaults that follow from the
/// variables. Returns `None` if no line has changed.
fn without_stock(text: &str, stock: &str) -> Option<String> {
    if text.lines().next() != stock.lines().next() {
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
    fn only_the_changes_to_an_example_file_apply() {
        let stock = "# Example\na=1\nb=2\n";
        assert_eq!(without_stock(stock, stock), None);
        assert_eq!(without_stock("# Example\na=1\nb=3\nc=4\n", stock).unwrap(), "\n\nb=3\nc=4");
        assert_eq!(without_stock("a=1\n", stock).unwrap(), "a=1\n");
    }
}
