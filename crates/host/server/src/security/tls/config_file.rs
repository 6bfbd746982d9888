//! Follows edits of the configuration file, to tell which keys the next start would load.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_config::providers::Host;
use ottla_config::{BrokerConfig, Settings, Source, properties};

use super::source::RegularFiles;

/// The static configuration as the next start would read it, given the same command line.
pub(super) struct ConfigFile {
    /// `None` if the node has no file, or cannot read it again.
    path: Option<PathBuf>,
    /// The settings that did not come from the file.
    overrides: Settings,
    /// The text that `config` came from.
    text: String,
    config: Arc<BrokerConfig>,
}

impl ConfigFile {
    /// Starts with the configuration that the node has loaded from `path`.
    pub(super) fn new(config: &BrokerConfig, path: Option<&Path>) -> Self {
        let text = path.and_then(read);
        let path = if text.is_some() { path.map(Path::to_path_buf) } else { None };
        let text = text.unwrap_or_default();
        let written = properties::parse(&text).unwrap_or_default();
        let written: Settings = written.into_iter().map(|it| (it.key, it.value)).collect();
        let mut overrides = config.layer(Source::StaticBroker).cloned().unwrap_or_default();
        overrides.retain(|key, value| {
            // A placeholder differs from the value that its provider returned, although nothing overrides it.
            written.get(key).is_none_or(|text| text != value && !text.contains("${"))
        });
        Self { path, overrides, text, config: Arc::new(config.clone()) }
    }

    /// Keeps the previous result if the file is invalid: it may be meant for another release.
    pub(super) fn current(&mut self) -> Arc<BrokerConfig> {
        if let Some(text) = self.path.as_deref().and_then(read).filter(|text| *text != self.text) {
            let pairs: Vec<_> =
                self.overrides.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
            if let Ok((config, _)) =
                BrokerConfig::load_with_providers(Some(&text), &pairs, &RegularFiles)
            {
                self.config = Arc::new(config);
            }
            self.text = text;
        }
        Arc::clone(&self.config)
    }
}

fn read(path: &Path) -> Option<String> {
    properties::decode(&RegularFiles.read(path).ok()?).ok()
}
