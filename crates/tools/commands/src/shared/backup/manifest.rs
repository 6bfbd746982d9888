//! Shared by storage and topic backups: the manifest file, and the handling of skipped and corrupt items.
//!
//! A manifest is a JSON object. It is written last and atomically, so a backup without it is incomplete.
//! Manifests without a `version` have only counts; version 2 adds `files`, `skipped` and `checksum`.

use std::path::Path;

use ottla_server::RealDisk;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::files::{Hasher, discard, sync};
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::io::input::read_text;
use crate::shared::problems::require_none;

const VERSION: u64 = 2;

/// Flushes a backup's files to disk, and then writes its manifest.
pub(crate) fn write(disk: &RealDisk, dir: &Path, name: &str, manifest: &impl Serialize) -> Outcome {
    let mut fields: Map<String, Value> =
        serde_json::to_value(manifest).and_then(serde_json::from_value).map_err(failed)?;
    fields.insert("version".to_owned(), VERSION.into());
    fields.insert("checksum".to_owned(), checksum(&fields).into());
    let (path, text) = (dir.join(name), format!("{:#}\n", Value::Object(fields)));
    sync(disk, dir)?;
    let written = ottla_storage::dirs::files::replace(disk, &path, text.as_bytes());
    // Read the manifest back, because a restore limits its size.
    let written = written.map_err(failed).and_then(|()| read_text(&path));
    if written.is_err() {
        discard(&dir.join(format!("{name}.tmp")));
        discard(&path);
    }
    written.map(drop)
}

/// Reads a manifest. Adds to `defects` if it has changed since the backup.
pub(crate) fn read<T: DeserializeOwned>(
    dir: &Path,
    name: &str,
    defects: &mut Vec<String>,
) -> Outcome<T> {
    let path = dir.join(name);
    let shown = path.display();
    let text = read_text(&path).map_err(|failure| match failure {
        Failure::NotFound(_) => Failure::NotFound(format!(
            "{shown} does not exist: the directory contains no backup of this type, or the backup \
             is incomplete"
        )),
        other => other,
    })?;
    let invalid = |error: serde_json::Error| {
        Failure::Failed(format!("{shown} is not a valid manifest: {error}"))
    };
    let mut fields: Map<String, Value> = serde_json::from_str(&text).map_err(invalid)?;
    let stored = fields.shift_remove("checksum");
    let version = fields.get("version");
    if let Some(version) = version.and_then(Value::as_u64).filter(|version| *version > VERSION) {
        return Err(Failure::Failed(format!(
            "{shown} has version {version}, but this release reads only up to version {VERSION}; \
             use a newer release"
        )));
    }
    if (stored.is_some() || version.is_some()) && stored != Some(checksum(&fields).into()) {
        defects.push(format!("{shown} is corrupt or was edited: its checksum does not match"));
    }
    serde_json::from_value(Value::Object(fields)).map_err(invalid)
}

/// The checksum of a manifest's fields, independent of white space.
fn checksum(fields: &Map<String, Value>) -> String {
    let mut hasher = Hasher::default();
    hasher.update(&serde_json::to_vec(fields).unwrap_or_default());
    hasher.finish().sha256()
}

/// Fails if a backup would skip something that the user has not allowed it to skip.
pub(crate) fn check_skipped(skipped: &[String], allow_incomplete: bool) -> Outcome {
    if allow_incomplete {
        return Ok(());
    }
    let advice = "fix the cause, or add --allow-incomplete to back up everything else";
    require_none(skipped, "no backup was made, because it would be incomplete", advice)
}

/// Fails if a backup has defects that the user has not allowed.
pub(crate) fn check_defects(defects: &[String], allow_incomplete: bool) -> Outcome {
    if allow_incomplete {
        return Ok(());
    }
    let advice = "use another backup, or restore with --allow-incomplete to get what is left";
    require_none(defects, "the backup failed verification, and nothing was restored", advice)
}

/// Repeats what a backup skipped when it was made.
pub(crate) fn warn_incomplete(skipped: &[String]) {
    for item in skipped {
        print_error(format_args!("ottla: warning: the backup is incomplete: {item}"));
    }
}

/// The sentence that ends a summary if something was skipped; otherwise empty.
pub(crate) fn incomplete_note(skipped: &[String]) -> String {
    match skipped.len() {
        0 => String::new(),
        count => format!(" The result is incomplete: see the {count} warning(s)."),
    }
}

/// The sentence that ends the summary of a verification without checksums; otherwise empty.
pub(crate) const fn checksum_note(has_checksums: bool) -> &'static str {
    if has_checksums {
        ""
    } else {
        " An older release made the backup, so only counts and batch CRCs were checked."
    }
}

#[cfg(test)]
mod tests {
    use ottla_testkit::scratch;
    use serde_json::json;

    use super::*;

    #[test]
    fn no_flipped_bit_changes_a_manifest_unnoticed() {
        let dir = scratch("manifest-bits");
        let manifest = json!({"files": {"a": 1}, "offset": 4711, "metadata": "ü\n"});
        write(&RealDisk::default(), &dir, "m.json", &manifest).unwrap();
        let accepted = || {
            let mut defects = Vec::new();
            read::<Value>(&dir, "m.json", &mut defects).ok().filter(|_| defects.is_empty())
        };
        let (intact, bytes) = (accepted().unwrap(), std::fs::read(dir.join("m.json")).unwrap());
        assert_eq!(intact["offset"], 4711);
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(dir.join("m.json"), flipped).unwrap();
            assert!(accepted().is_none_or(|found| found == intact), "bit {bit}");
        }
    }
}
