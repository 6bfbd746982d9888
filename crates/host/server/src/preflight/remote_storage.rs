//! Checks the tiered storage settings and, for `ottla doctor`, access to the store.

use ottla_config::{Backend, BrokerConfig, RemoteStorageConfig};

use super::report::Report;
use super::{Scope, Verdict};
use crate::error::StartError;

/// The name of these checks.
pub(super) const AREA: &str = "tiered storage";

/// Startup sends no request to the store: a broker serves its local log during an outage.
pub(super) fn check(config: &BrokerConfig, report: &mut Report<'_>) {
    if !config.has_tiered_storage() || !config.is_broker() {
        return;
    }
    let read = || RemoteStorageConfig::from_broker(config).map_err(|e| StartError::config(None, e));
    match report.scope() {
        Scope::Start => {
            report.check(AREA, None, read);
        }
        Scope::Local { may_write } => {
            if let Some(Some(remote)) = report.check(AREA, None, read) {
                let found = if may_write && !will_be_created(&remote) {
                    diagnose(&remote)
                } else {
                    vec![check_access(&remote)]
                };
                for (verdict, message) in found {
                    report.add(AREA, verdict, Some(&config.redact(&message)));
                }
            }
        }
        // The check of the settings has already reported an unsupported class.
        Scope::Described { .. } if report.has_failed() => {}
        Scope::Described { .. } => {
            let hidden = config.remote_plugin_settings();
            if hidden.is_empty() {
                report.check(AREA, Some("tiered storage settings"), read);
            }
            for warning in hidden.into_iter().filter_map(suspect) {
                report.add(AREA, Verdict::Warning, Some(&warning));
            }
            report.add(AREA, Verdict::NotChecked, Some("remote storage and its credentials"));
        }
    }
}

/// The warning for a setting whose name suggests that a hidden value prevents startup.
fn suspect(name: &str) -> Option<String> {
    let feature = if name.ends_with("encryption.key.pair.id") {
        "the plug-in's encryption"
    } else if name.ends_with("iceberg.catalog.class") {
        "the Iceberg format"
    } else {
        return None;
    };
    Some(format!("{name} is set; Ottla does not start if {feature} is enabled"))
}

fn will_be_created(remote: &RemoteStorageConfig) -> bool {
    remote.is_default_directory
        && matches!(&remote.backend, Backend::Directory(root) if !root.exists())
}

#[cfg(feature = "object-storage")]
fn diagnose(remote: &RemoteStorageConfig) -> Vec<(Verdict, String)> {
    let found = ottla_objects::diagnose(remote, std::time::Duration::from_secs(10));
    if found.failures.is_empty() && found.warnings.is_empty() {
        let message = format!("{} is accessible for uploads, reads and deletions", remote.backend);
        return vec![(Verdict::Passed, message)];
    }
    let failures = found.failures.into_iter().map(|text| (Verdict::Failed, text));
    failures.chain(found.warnings.into_iter().map(|text| (Verdict::Warning, text))).collect()
}

#[cfg(not(feature = "object-storage"))]
fn diagnose(remote: &RemoteStorageConfig) -> Vec<(Verdict, String)> {
    vec![check_access(remote)]
}

/// Checks the store without changing it.
fn check_access(remote: &RemoteStorageConfig) -> (Verdict, String) {
    let store = &remote.backend;
    if will_be_created(remote) {
        return (Verdict::Passed, format!("{store} will be created"));
    }
    // The credential chain may contact the instance metadata service, and depends on the service's environment.
    if !store.has_static_credentials() {
        let untested = "access is not tested, because the credentials come from the environment";
        return (Verdict::Passed, format!("{store}: {untested}"));
    }
    match probe(remote) {
        Ok(()) => (Verdict::Passed, format!("{store} is accessible")),
        Err(problem) => (Verdict::Failed, problem),
    }
}

#[cfg(feature = "object-storage")]
fn probe(remote: &RemoteStorageConfig) -> Result<(), String> {
    ottla_objects::check_blocking(remote, std::time::Duration::from_secs(10))
}

#[cfg(not(feature = "object-storage"))]
fn probe(remote: &RemoteStorageConfig) -> Result<(), String> {
    Err(format!("failed to open {}: this build lacks the feature object-storage", remote.backend))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts and messages for settings as a node describes them: plug-in values are empty.
    fn described(pairs: &[(&str, &str)]) -> Vec<(Verdict, String)> {
        let (config, _) = BrokerConfig::load(None, pairs).unwrap();
        let none = ottla_config::Settings::new();
        let mut report = Report::new(&config, Scope::Described { cluster: &none, broker: &none });
        check(&config, &mut report);
        report.into_checks().into_iter().map(|check| (check.verdict, check.message)).collect()
    }

    #[test]
    fn described_settings_are_checked_unless_plugin_values_are_hidden() {
        let verdicts = |pairs: &[(&str, &str)]| -> Vec<Verdict> {
            described(pairs).into_iter().map(|(verdict, _)| verdict).collect()
        };
        let enable = ("remote.log.storage.system.enable", "true");
        let quorum = ("controller.quorum.bootstrap.servers", "localhost:1,localhost:2");
        let backend = ("rsm.config.storage.backend.class", "");
        let key_pair = ("rsm.config.encryption.key.pair.id", "");
        assert!(verdicts(&[]).is_empty());
        assert_eq!(verdicts(&[enable]), [Verdict::Passed, Verdict::NotChecked]);
        assert_eq!(verdicts(&[enable, quorum]), [Verdict::Failed, Verdict::NotChecked]);
        assert_eq!(verdicts(&[enable, quorum, backend]), [Verdict::NotChecked]);
        assert_eq!(verdicts(&[enable, backend, key_pair]), [Verdict::Warning, Verdict::NotChecked]);
    }
}
