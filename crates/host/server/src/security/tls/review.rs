//! Checks a listener's keys for each role in which the node uses them. Startup, reloads, dynamic changes,
//! health and `ottla doctor` all use [`Review::problems`], and differ only in what they tolerate.

use std::sync::Arc;

use ottla_broker::security::configured_authorizer;
use ottla_config::BrokerConfig;
use ottla_security::tls::{
    CertificateRequests, Changes, ClientAuth, Credential, Expiry, Server, Settings, TlsError,
};
use rustls::ClientConfig;
use rustls::pki_types::UnixTime;

use super::mapping_rules;
use super::source::{Source, read_files};
use super::usage::{Peers, Usage};

/// The TLS configurations built from one listener's settings and files.
pub(super) struct LoadedKeys {
    pub(super) server: Option<Server>,
    pub(super) client: Result<Arc<ClientConfig>, TlsError>,
    pub(super) settings: Settings,
    pub(super) credential: Credential,
    pub(super) expiries: Vec<Expiry>,
}

/// A kind of reason for which a peer rejects a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    /// A certificate has expired, or is not valid yet.
    Validity,
    /// No valid path leads to the trust store.
    Issuer,
    ServerUsage,
    ClientUsage,
    /// The certificate lacks the advertised host.
    HostName,
    /// The subject matches no mapping rule.
    Principal,
}

/// A reason for which peers would reject a listener's keys.
pub(super) struct Problem {
    pub(super) defect: Defect,
    pub(super) error: TlsError,
    /// Whether the configuration alone shows that the node cannot work with these keys.
    pub(super) prevents_start: bool,
}

/// The circumstances under which a listener's keys are judged.
#[derive(Clone, Copy)]
pub(super) struct Review<'a> {
    pub(super) config: &'a BrokerConfig,
    pub(super) usage: Usage<'a>,
    pub(super) peers: Peers,
    /// Whether the latest peer requested this node's certificate; `None` before the first connection.
    pub(super) is_requested: Option<bool>,
}

impl LoadedKeys {
    pub(super) fn load(
        source: &Source<'_>,
        usage: Usage<'_>,
        requests: &Arc<CertificateRequests>,
    ) -> Result<Self, TlsError> {
        let settings = source.settings()?;
        let files = read_files(&settings)?;
        let server = usage.serves.then(|| settings.server(&files)).transpose()?;
        let credential = settings.credential(&files)?;
        let verifies_peers = usage.connects || settings.client_auth != ClientAuth::None;
        let expiries = credential.expiries(verifies_peers, UnixTime::now());
        let client = settings.observed_client(&files, requests);
        Ok(Self { server, client, settings, credential, expiries })
    }
}

impl Review<'_> {
    /// Lists why peers would reject these keys now.
    pub(super) fn problems(&self, keys: &LoadedKeys) -> Vec<Problem> {
        let Self { config, usage, .. } = *self;
        let own = &keys.credential;
        let now = UnixTime::now();
        // Only a listener that the node serves shows the settings of its peers, which serve it too.
        let has_equal_peers = usage.serves && usage.has_peers(config, Peers::configured(config));
        let mut all = Vec::new();
        // A defect prevents the start only if the configuration shows that it fails a verification between nodes.
        let mut add = |defect, checked: Result<(), TlsError>, prevents_start| {
            all.extend(checked.err().map(|error| Problem { defect, error, prevents_start }));
        };
        let trusted = if usage.connects { own.check_trusted_by(own, now) } else { Ok(()) };
        let validity = own.check_validity(now);
        // An invalid period fails the trust check too, so only the period is reported then.
        if validity.is_ok() {
            let prevents_start = true;
            add(Defect::Issuer, trusted, prevents_start);
        } else {
            let prevents_start = trusted.is_err();
            add(Defect::Validity, validity, prevents_start);
        }
        if usage.serves {
            let is_verified = usage.connects && own.has_trust_store();
            add(Defect::ServerUsage, own.check_server_usage(now), is_verified);
        }
        if self.presents(keys) {
            let is_verified = has_equal_peers && keys.settings.client_auth != ClientAuth::None;
            add(Defect::ClientUsage, own.check_client_usage(now), is_verified);
            let prevents_start = false;
            add(Defect::Principal, self.check_principal(own), prevents_start);
        }
        if let Some(host) = usage.host(config, self.peers) {
            // Controllers may also know each other by the addresses in the metadata log.
            let is_verified = has_equal_peers && !usage.is_controller_listener(config);
            add(Defect::HostName, own.check_host(&host), is_verified);
        }
        all
    }

    /// Whether the node presents its certificate as a client. What peers were seen to do outweighs the node's
    /// own `ssl.client.auth`, unless they get that setting too.
    pub(super) fn presents(&self, keys: &LoadedKeys) -> bool {
        let is_configured = keys.settings.client_auth != ClientAuth::None
            && self.usage.has_peers(self.config, self.peers);
        match self.is_requested {
            Some(true) => true,
            Some(false) => is_configured && self.usage.serves,
            None => is_configured,
        }
    }

    /// Fails if the node must not start with these keys. Otherwise returns their remaining problems.
    pub(super) fn check_start(&self, keys: &LoadedKeys) -> Result<Vec<Problem>, TlsError> {
        let problems = self.problems(keys);
        if let Some(problem) = problems.iter().find(|problem| problem.prevents_start) {
            return Err(problem.error.clone());
        }
        match &keys.client {
            Err(error) if self.usage.verifies_peers(self.config) => Err(error.clone()),
            _ => Ok(problems),
        }
    }

    /// Why nodes that join later would reject this node, which has no peers so far.
    pub(super) fn warning_for_later_peers(&self, keys: &LoadedKeys) -> Option<TlsError> {
        let Usage { serves, connects, .. } = self.usage;
        let verifies_peers = serves && connects && keys.settings.client_auth != ClientAuth::None;
        if !verifies_peers || self.presents(keys) {
            return None;
        }
        keys.credential.check_client_usage(UnixTime::now()).err()
    }

    /// Fails if peers would reject `new` for a reason that `old` does not give them. Keys that have expired
    /// may give way to any with which the node would start.
    pub(super) fn check_replacement(
        &self,
        old: &LoadedKeys,
        new: &LoadedKeys,
    ) -> Result<(), TlsError> {
        let problems = self.check_start(new)?;
        let known = self.defects(old);
        if known.contains(&Defect::Validity) {
            return Ok(());
        }
        if let Some(problem) = problems.into_iter().find(|it| !known.contains(&it.defect)) {
            return Err(problem.error);
        }
        if self.usage.connects {
            return self.check_super_user_kept(old, new);
        }
        new.credential.check_complete(&old.credential, UnixTime::now())?;
        if let Some(error) = self.lost_trust(old, new)
            && self.shares_stores()
        {
            // The listeners between nodes reject this key store, so it is no deliberate change of the clients' CA.
            return Err(error);
        }
        Ok(())
    }

    /// Fails if a controller's principal is a super user with `old`, but not with `new`. Voters must be super users,
    /// because they elect a leader before they have any ACL.
    pub(super) fn check_super_user_kept(
        &self,
        old: &LoadedKeys,
        new: &LoadedKeys,
    ) -> Result<(), TlsError> {
        let Self { config, usage, peers, .. } = *self;
        let is_voter =
            usage.serves && usage.is_controller_listener(config) && usage.has_peers(config, peers);
        if !is_voter || !self.presents(new) {
            return Ok(());
        }
        let Ok(Some(authorizer)) = configured_authorizer(config) else { return Ok(()) };
        let (Some(before), Some(after)) = (self.principal(old), self.principal(new)) else {
            return Ok(());
        };
        if !authorizer.is_super(&before) || authorizer.is_super(&after) {
            return Ok(());
        }
        Err(TlsError {
            setting: "super.users".to_owned(),
            problem: format!(
                "it has {before}, but not {after} of the new certificate, so the other controllers would deny \
                 this node; keep the subject, or first add it on every node"
            ),
        })
    }

    /// The principal that peers with the same settings give the certificate; `None` unless the protocol is SSL.
    fn principal(&self, keys: &LoadedKeys) -> Option<String> {
        let rules = mapping_rules(self.config, self.usage.listener).ok()??;
        Some(format!("User:{}", rules.user(&keys.credential.names()?.subject)?))
    }

    /// Fails if `new` changes a name that peers rely on, unless that name is why they reject `old`.
    pub(super) fn check_names_kept(
        &self,
        old: &LoadedKeys,
        new: &LoadedKeys,
    ) -> Result<(), TlsError> {
        let (Some(before), Some(after)) = (old.credential.names(), new.credential.names()) else {
            return Ok(());
        };
        let old_defects = self.defects(old);
        let new_defects = self.defects(new);
        let repairs = |defect| old_defects.contains(&defect) && !new_defects.contains(&defect);
        let configured = new.settings.changes;
        let peers_see_subject = self.usage.serves || self.presents(old);
        let allowed = Changes {
            subject: configured.subject || repairs(Defect::Principal) || !peers_see_subject,
            alternatives: configured.alternatives
                || repairs(Defect::HostName)
                || !self.usage.serves,
        };
        let setting = "the new certificate".to_owned();
        before.may_become(&after, allowed).map_err(|problem| TlsError { setting, problem })
    }

    /// Why peers may reject `new` although it has replaced `old`: it needs another CA. Rejecting such keys
    /// would prevent a change of all nodes at once, and a change of the CA for clients alone.
    pub(super) fn caution(&self, old: &LoadedKeys, new: &LoadedKeys) -> Option<String> {
        let listener = self.usage.listener;
        if self.usage.has_peers(self.config, self.peers) {
            return check_mutual_trust(old, new).is_err().then(|| {
                format!(
                    "the new and the previous keys of listener {listener} do not trust each other, so new \
                     connections fail with nodes that still have the previous CA; keep both CAs in every \
                     trust store until all nodes use their new certificates"
                )
            });
        }
        let is_other_ca = if self.usage.connects {
            check_mutual_trust(old, new).is_err()
        } else {
            self.lost_trust(old, new).is_some()
        };
        is_other_ca.then(|| {
            format!(
                "the new certificate of listener {listener} has another CA than the previous one, or \
                 lacks an intermediate CA; check that clients trust it"
            )
        })
    }

    pub(super) fn defects(&self, keys: &LoadedKeys) -> Vec<Defect> {
        self.problems(keys).iter().map(|problem| problem.defect).collect()
    }

    /// Why the trust store rejects a new certificate, if it accepted the previous one.
    fn lost_trust(&self, old: &LoadedKeys, new: &LoadedKeys) -> Option<TlsError> {
        let (old, new) = (&old.credential, &new.credential);
        let now = UnixTime::now();
        let was_trusted = old.has_trust_store() && old.check_trusted_by(old, now).is_ok();
        let is_renewal = !self.usage.connects && !new.has_certificate_of(old);
        if !was_trusted || !is_renewal {
            return None;
        }
        new.check_trusted_by(new, now).err()
    }

    /// Whether a listener between nodes has the same key store and trust store.
    fn shares_stores(&self) -> bool {
        let own = Source::new(self.config, self.usage.listener);
        let mut others = Usage::all(self.config).into_iter().filter(|other| other.connects);
        others.any(|other| own.has_stores_of(&Source::new(self.config, other.listener)))
    }

    /// Fails if no mapping rule matches the certificate's subject.
    fn check_principal(&self, own: &Credential) -> Result<(), TlsError> {
        // Only a node that serves the listener has its peers' mapping rules.
        if !self.usage.serves {
            return Ok(());
        }
        let Ok(Some(rules)) = mapping_rules(self.config, self.usage.listener) else {
            return Ok(());
        };
        let Some(names) = own.names() else { return Ok(()) };
        rules.user(&names.subject).map(drop).ok_or_else(|| TlsError {
            setting: "ssl.principal.mapping.rules".to_owned(),
            problem: format!(
                "no rule matches {}, the subject of this node's certificate, so nodes with these \
                 settings disconnect it; add a rule, or use another subject",
                names.subject
            ),
        })
    }
}

/// Checks that the trust store of each side accepts the chain of the other. An invalid period on one side is
/// no matter of trust.
pub(super) fn check_mutual_trust(one: &LoadedKeys, other: &LoadedKeys) -> Result<(), TlsError> {
    let now = UnixTime::now();
    let check = |own: &Credential, verifier: &Credential| match own.check_validity(now) {
        Ok(()) => own.check_trusted_by(verifier, now),
        Err(_) => Ok(()),
    };
    check(&other.credential, &one.credential)
        .and_then(|()| check(&one.credential, &other.credential))
}
