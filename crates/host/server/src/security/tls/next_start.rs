//! Checks whether the node could start and rejoin with the keys that are on disk now.
//!
//! A node starts with the stores of its configuration file. Dynamic settings apply only once it has read the
//! metadata, for which it needs the controller listener.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_security::tls::{Expiry, TlsError};
use rustls::pki_types::UnixTime;

use super::config_file::ConfigFile;
use super::review::{Defect, LoadedKeys, Review, check_mutual_trust};
use super::source::{Source, prefixed};
use super::usage::{Peers, Usage};
use super::{ListenerKeys, TlsKeys, describe_error};

/// The keys of the next start.
pub(super) struct NextStart {
    file: ConfigFile,
    /// The keys that differ from those in use, by listener and fingerprint.
    loaded: BTreeMap<(String, u64), Arc<LoadedKeys>>,
}

impl NextStart {
    pub(super) const fn new(file: ConfigFile) -> Self {
        Self { file, loaded: BTreeMap::new() }
    }

    /// Returns the first reason why the node could not start or rejoin, and records for each listener the
    /// certificates that only the next start needs, because a dynamic store hides those of the configuration file.
    /// `running` is the configuration in effect.
    pub(super) fn check(&mut self, keys: &TlsKeys, running: &BrokerConfig) -> Option<String> {
        let (config, peers) = (self.file.current(), keys.standing().peers);
        let mut previous = std::mem::take(&mut self.loaded);
        let mut obstacle = None;
        for usage in Usage::all(&config) {
            let entry = keys.entry(usage.listener);
            let is_requested = entry.and_then(|entry| entry.requests.latest());
            let review = Review { config: &config, usage, peers, is_requested };
            let next = self.load(&review, entry, &mut previous);
            let is_hidden = has_dynamic_store(running, usage.listener);
            if let Some(entry) = entry {
                let hidden = match &next {
                    Ok(next) if is_hidden && usage.connects => unused(next, &entry.keys()),
                    _ => Vec::new(),
                };
                entry.state.lock().hidden = hidden;
            }
            let checked = next.and_then(|next| {
                let problems = review.check_start(&next)?;
                // The other listeners get their dynamic keys before they accept a connection.
                if is_hidden && !usage.is_controller_listener(&config) {
                    return Ok(());
                }
                let known = entry.map(|it| known_defects(it, running, peers)).unwrap_or_default();
                let mut problems = problems.into_iter();
                match problems.find(|problem| blocks_return(&review, problem.defect, &known)) {
                    Some(problem) => Err(problem.error),
                    None => {
                        entry.map_or(Ok(()), |it| check_access_kept(&review, &it.keys(), &next))
                    }
                }
            });
            let error = checked.err().map(|error| describe_error(&config, usage.listener, &error));
            obstacle = obstacle.or(error.map(|error| config.redact(&error)));
        }
        obstacle
    }

    /// Reads the stores only if they differ from those in use and from the `previous` check's.
    fn load(
        &mut self,
        review: &Review<'_>,
        entry: Option<&ListenerKeys>,
        previous: &mut BTreeMap<(String, u64), Arc<LoadedKeys>>,
    ) -> Result<Arc<LoadedKeys>, TlsError> {
        let Review { config, usage, .. } = *review;
        let source =
            entry.map_or_else(|| Source::new(config, usage.listener), |it| it.source(config));
        let fingerprint = source.fingerprint();
        if let Some(state) = entry.map(|entry| entry.state.lock())
            && state.fingerprint == fingerprint
        {
            return Ok(Arc::clone(&state.keys));
        }
        let key = (usage.listener.to_owned(), fingerprint);
        let keys = match previous.remove(&key) {
            Some(keys) => keys,
            None => Arc::new(LoadedKeys::load(&source, usage, &Arc::default())?),
        };
        self.loaded.insert(key, Arc::clone(&keys));
        Ok(keys)
    }
}

/// Whether a defect would keep the restarted node from its peers. One that the keys in use have too (`known`)
/// does so only if it is certain, because the node may be working with it.
fn blocks_return(review: &Review<'_>, defect: Defect, known: &[Defect]) -> bool {
    let Review { config, usage, peers, is_requested } = *review;
    let has_peers = usage.has_peers(config, peers);
    match defect {
        Defect::Validity | Defect::Issuer => has_peers || !known.contains(&defect),
        Defect::ClientUsage if is_requested == Some(true) => has_peers,
        _ => (usage.serves || has_peers) && !known.contains(&defect),
    }
}

/// Checks `next` against the keys in use, which stand for those of the peers.
fn check_access_kept(
    review: &Review<'_>,
    in_use: &LoadedKeys,
    next: &LoadedKeys,
) -> Result<(), TlsError> {
    if !review.usage.has_peers(review.config, review.peers) {
        return next.credential.check_complete(&in_use.credential, UnixTime::now());
    }
    check_mutual_trust(in_use, next)?;
    review.check_super_user_kept(in_use, next)
}

fn known_defects(entry: &ListenerKeys, running: &BrokerConfig, peers: Peers) -> Vec<Defect> {
    entry.review(running, peers).defects(&entry.keys())
}

/// The certificates that `next` needs, and `in_use` does not.
fn unused(next: &LoadedKeys, in_use: &LoadedKeys) -> Vec<Expiry> {
    next.expiries.iter().filter(|expiry| !in_use.expiries.contains(expiry)).cloned().collect()
}

fn has_dynamic_store(running: &BrokerConfig, listener: &str) -> bool {
    let prefixes = ["ssl.keystore.", "ssl.truststore."].map(|key| prefixed(listener, key));
    let mut names = running.layer(ottla_config::Source::DynamicBroker).into_iter().flatten();
    names.any(|(name, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)))
}
