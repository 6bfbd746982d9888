//! Stores connection profiles: named client configuration files that only their user can read.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::failure::{Failure, Outcome, failed, file_error};
use crate::io::input::read_text;
use crate::properties::Properties;
use crate::secrets;

const SUFFIX: &str = ".properties";
/// The file with the name of the default profile.
const DEFAULT_FILE: &str = "default";
const NAME_LEN_MAX: usize = 64;

pub(crate) type Settings = BTreeMap<String, String>;

/// The directory of a user's profiles.
pub(crate) struct Profiles(PathBuf);

impl Profiles {
    pub(crate) fn of_user() -> Outcome<Self> {
        let dir_of =
            |name| std::env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
        let config = dir_of("XDG_CONFIG_HOME").or_else(|| Some(dir_of("HOME")?.join(".config")));
        let config = config
            .ok_or_else(|| failed("failed to locate the profiles; set HOME or XDG_CONFIG_HOME"))?;
        Ok(Self(config.join("ottla/profiles")))
    }

    /// The path of a profile, which need not exist.
    pub(crate) fn path(&self, name: &str) -> Outcome<PathBuf> {
        let is_valid = name.len() <= NAME_LEN_MAX
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        is_valid.then(|| self.0.join(format!("{name}{SUFFIX}"))).ok_or_else(|| {
            Failure::Usage(format!(
                "invalid profile name {name:?}: use up to {NAME_LEN_MAX} letters, digits, dots, \
                 hyphens and underscores, and start with a letter or digit"
            ))
        })
    }

    /// The path of an existing profile.
    pub(crate) fn find(&self, name: &str) -> Outcome<PathBuf> {
        let path = self.path(name)?;
        if path.try_exists().map_err(|error| file_error(&path, &error))? {
            Ok(path)
        } else {
            Err(Failure::NotFound(format!(
                "profile {name} does not exist; run `ottla profile list` to see the profiles"
            )))
        }
    }

    pub(crate) fn names(&self) -> Outcome<Vec<String>> {
        let files: Vec<_> = match fs::read_dir(&self.0).and_then(Iterator::collect) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| file_error(&self.0, &error))?,
        };
        let names = files
            .iter()
            .filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned()));
        let mut names: Vec<_> = names.filter(|name| self.path(name).is_ok()).collect();
        names.sort();
        Ok(names)
    }

    /// The name of the default profile. A home directory of another user, as under `sudo`, has none.
    pub(crate) fn default(&self) -> Outcome<Option<String>> {
        let path = self.0.join(DEFAULT_FILE);
        let name = if path.exists() { read_text(&path)? } else { String::new() };
        Ok(Some(name.trim().to_owned()).filter(|name| !name.is_empty()))
    }

    pub(crate) fn set_default(&self, name: Option<&str>) -> Outcome {
        name.map(|name| self.find(name)).transpose()?;
        self.replace(&self.0.join(DEFAULT_FILE), name.unwrap_or_default())
    }

    pub(crate) fn write(&self, name: &str, settings: &Settings) -> Outcome {
        self.replace(&self.path(name)?, &Properties::render(settings)?)
    }

    pub(crate) fn delete(&self, name: &str) -> Outcome {
        let path = self.find(name)?;
        fs::remove_file(&path).map_err(|error| file_error(&path, &error))?;
        if self.default()?.as_deref() == Some(name) { self.set_default(None) } else { Ok(()) }
    }

    /// Replaces a file atomically, because other commands may be reading it.
    fn replace(&self, path: &Path, text: &str) -> Outcome {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created.map_err(|error| file_error(&self.0, &error))?;
        let temporary = self.0.join(format!(".{}.tmp", std::process::id()));
        secrets::write(&temporary, text, 0o600)
            .and_then(|()| fs::rename(&temporary, path).map_err(|error| file_error(path, &error)))
            .inspect_err(|_| drop(fs::remove_file(&temporary)))
    }
}

/// The bootstrap servers of a client configuration, under Java's name or librdkafka's.
pub(crate) fn bootstrap_servers(settings: &Properties) -> Option<&str> {
    settings.first(&["bootstrap.servers", "metadata.broker.list"])
}
