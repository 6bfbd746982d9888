//! The checks that can reject a start. `run` is their only list: startup builds the node from its result,
//! `ottla doctor` runs it on this machine, and `ottla migrate check` on the settings that a node describes.
//!
//! No check changes a file or leaves a thread running, so all of them also run beside a live node. Only
//! `ottla doctor` writes a test object to the remote storage.

mod described;
mod directories;
mod metadata;
mod protection;
mod remote_storage;
mod report;

use std::io::ErrorKind;
use std::net::TcpListener;
use std::sync::Arc;

pub use described::{DescribedSetting, check_described};
pub(crate) use directories::open_dirs;
pub(crate) use metadata::check_image;
pub use metadata::unsupported_feature;
use ottla_broker::TrafficClass;
use ottla_broker::security::configured_authorizer;
use ottla_config::{BrokerConfig, SecurityProtocol, Settings, keys, refuse_unsafe};
pub(crate) use protection::review;
pub use report::{Check, Verdict};

use self::report::Report;
use crate::config::{Loaded, Options};
use crate::error::StartError;
use crate::format::{FirstVoters, Format, auto_format};
use crate::network::listeners::{self, Authentication, Bindings};
use crate::peers::security::{CredentialCache, PeerSecurity};
use crate::security::sasl;
use crate::security::tls::{self, TlsKeys};
use crate::{admin, console, logging, registry};

/// The information that is available to the checks.
#[derive(Clone, Copy)]
enum Scope<'a> {
    /// The node starts now. The checks stop at the first failure.
    Start,
    /// The node would start on this machine, possibly after a running node has stopped.
    /// `may_write` allows a test object in the remote storage.
    Local { may_write: bool },
    /// Only the node's settings are known, with these dynamic ones.
    Described { cluster: &'a Settings, broker: &'a Settings },
}

/// The resources that the checks have loaded and bound for a starting node.
pub(crate) struct Prepared {
    pub(crate) keys: Arc<TlsKeys>,
    pub(crate) bound: Bindings,
    pub(crate) admin: Option<TcpListener>,
    pub(crate) registry: Option<TcpListener>,
    /// How to format the unformatted directories; `None` if automatic formatting is off.
    pub(crate) format: Option<Format>,
}

/// Runs the checks of startup on this machine, without starting the node.
/// This also writes to the remote storage, as a broker would.
#[must_use]
pub fn check_local(options: &Options) -> Vec<Check> {
    check_in(options, Scope::Local { may_write: true })
}

/// Checks only the directories, as startup does.
pub fn check_directories(loaded: &Loaded) -> Result<(), StartError> {
    directories::check(loaded)
}

fn check_in(options: &Options, scope: Scope<'_>) -> Vec<Check> {
    match options.load() {
        Ok(loaded) => inspect(&loaded, scope).into_checks(),
        Err(error) => vec![Check::new("settings", Verdict::Failed, error.to_string())],
    }
}

/// Runs the checks for a starting node, and starts the threads that reload its SASL keys.
pub(crate) fn prepare(loaded: &Loaded) -> Result<Prepared, StartError> {
    let mut report = Report::new(&loaded.config, Scope::Start);
    let prepared = run(loaded, &mut report);
    report.into_result(prepared)?
}

/// Runs the checks for a report, which includes the warnings that a starting node would log.
fn inspect<'a>(loaded: &'a Loaded, scope: Scope<'a>) -> Report<'a> {
    let mut report = Report::new(&loaded.config, scope);
    let logged = logging::capture_warnings(|| drop(run(loaded, &mut report)));
    let (config, verdict) = match scope {
        Scope::Described { cluster, broker } => {
            let config = protection::review_settings(&loaded.config);
            (config.with_dynamic(cluster.clone(), broker.clone()).0, Verdict::Warning)
        }
        _ => (metadata::with_stored_settings(&review(&loaded.config)), Verdict::Unsafe),
    };
    let gaps = config.protection_gaps();
    for (name, problem) in &gaps {
        let consequence = if config.unsafe_settings().contains_key(name) {
            "The node would start in an existing cluster, but would not create one"
        } else {
            "The node would start"
        };
        report.add(
            "protection",
            verdict,
            Some(&format!("{}. {consequence}", config.redact(problem))),
        );
    }
    if matches!(scope, Scope::Local { .. }) && config.authenticates_without_acls() {
        let warning = "every authenticated user may do everything; to enforce ACLs, set authorizer.class.name";
        report.add("protection", Verdict::Warning, Some(warning));
    }
    for warning in loaded.warnings.iter().map(ToString::to_string).chain(logged) {
        if !gaps.values().any(|problem| *problem == warning) {
            report.add("settings", Verdict::Warning, Some(&warning));
        }
    }
    report
}

/// Runs every check, and records the results in `report`. Returns `None` unless the node starts now and all checks
/// have passed. The inner error comes from the plan for formatting, or from assembling the listeners.
fn run(loaded: &Loaded, report: &mut Report<'_>) -> Option<Result<Prepared, StartError>> {
    use SecurityProtocol::{SaslPlaintext, SaslSsl, Ssl};
    let (config, scope) = (&loaded.config, report.scope());
    report.check("settings", Some("values, classes and placeholders"), || check_settings(config));
    report.check("TLS", None, || tls::check_settings(config));
    report.check("SASL", None, || sasl::check_settings(config));
    remote_storage::check(config, report);

    let stores = uses(config, [Ssl, SaslSsl]).then_some("key and trust stores");
    let keys = report.check_machine("TLS", stores, || TlsKeys::open(config));
    for warning in keys.iter().flat_map(|keys| keys.warnings(config)) {
        report.add("TLS", Verdict::Warning, Some(&warning));
    }
    let modules = uses(config, [SaslPlaintext, SaslSsl]).then_some("login modules and their keys");
    let authentication = report.check_machine("SASL", modules, || Authentication::load(config));
    if let (Some(keys), Some(_)) = (&keys, &authentication) {
        report.check_machine("SASL", None, || check_own_credentials(config, keys));
    }

    // Plan before binding: the plan contacts the other controllers, and listens for them itself.
    let formats = loaded.formats && matches!(scope, Scope::Start) && !report.has_failed();
    let format = formats.then(|| auto_format::plan(loaded, FirstVoters::Configured));
    let is_running = matches!(scope, Scope::Local { .. }) && directories::are_locked(config);
    let sockets = report.check_machine("listeners", Some("listener addresses"), || {
        let all = config.listeners();
        let bound = all.map(|listener| unless_held(listeners::bind(loaded, listener), is_running));
        bound.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()
    });
    let dirs =
        report.check_machine("storage", Some("log directories"), || directories::check(loaded));
    // A running node holds the default address, so binding it would only cause a wrong warning.
    let is_held = is_running && !config.is_set("ottla.admin.listener");
    let admin = report.check_machine("listeners", None, || {
        if is_held { Ok(None) } else { unless_held(admin::bind(config), is_running) }
    });
    let registry =
        report.check_machine("listeners", None, || unless_held(registry::bind(config), is_running));
    let audit_log = config.get(keys::OTTLA_AUDIT_LOG_FILE);
    report.check_machine("audit log", Some(audit_log).filter(|path| !path.is_empty()), || {
        logging::audit::check_path(audit_log).map_err(StartError::system("open the audit log"))
    });

    match scope {
        // The local metadata may be stale, so startup calls `check_image` once the node has caught up.
        Scope::Start => {}
        Scope::Local { .. } if dirs.is_none() => return None,
        Scope::Local { .. } => {
            let found = report.check("metadata", None, || metadata::check_stored(config));
            report.add("metadata", Verdict::Passed, found.as_deref());
            return None;
        }
        Scope::Described { cluster, broker } => {
            report.check("dynamic settings", None, || {
                metadata::check_dynamic(config, cluster, broker)
            });
            return None;
        }
    }
    let (keys, authentication, sockets, admin) = (keys?, authentication?, sockets?, admin?);
    // `prepare` runs only in a start without a failed check, so an HTTP listener lacks a socket only if it is off.
    let prepare = || {
        let format = format.transpose()?;
        let bound = listeners::assemble(loaded, &keys, sockets, authentication)?;
        Ok(Prepared {
            keys: Arc::new(keys),
            bound,
            admin: admin.flatten(),
            registry: registry.flatten().flatten(),
            format,
        })
    };
    (!report.has_failed()).then(prepare)
}

fn check_settings(config: &BrokerConfig) -> Result<(), StartError> {
    refuse_unsafe(config).map_err(|error| StartError::config(None, error))?;
    configured_authorizer(config).map_err(ottla_broker::StartError::from)?;
    registry::check_settings(config)?;
    console::check_settings(config)
}

/// Checks that this node can authenticate to other nodes. Fails only if it cannot start without a remote
/// controller, because a single combined node connects to nobody.
fn check_own_credentials(config: &BrokerConfig, keys: &TlsKeys) -> Result<(), StartError> {
    let problem = |class| PeerSecurity::of(config, keys, &CredentialCache::default(), class).err();
    let needs_controller = !config.is_controller() || config.quorum_voters().len() > 1;
    if !needs_controller && config.bootstrap_servers().len() < 2 {
        return Ok(());
    }
    if let Some(error) = problem(TrafficClass::Quorum) {
        let listener = config.controller_listener_names().first().cloned().unwrap_or_default();
        if needs_controller {
            return Err(StartError::LogIn { listener, error });
        }
        tracing::warn!("this node cannot connect to other controllers: {}", config.redact(&error));
    }
    if let Some(error) = problem(TrafficClass::Replicas)
        && config.is_broker()
    {
        tracing::warn!("this node cannot connect to other brokers: {}", config.redact(&error));
    }
    Ok(())
}

/// Whether the node serves or connects to a listener with one of `protocols`.
fn uses(config: &BrokerConfig, protocols: [SecurityProtocol; 2]) -> bool {
    let own = config.listeners();
    let controller = config.controller_listener_names().first();
    let mut used = own
        .map(|listener| listener.protocol)
        .chain(controller.and_then(|name| config.protocol(name)));
    used.any(|protocol| protocols.contains(&protocol))
}

/// Accepts an address in use if a running node owns the log directories: it frees both when it stops.
fn unless_held<T>(bound: Result<T, StartError>, is_running: bool) -> Result<Option<T>, StartError> {
    match bound {
        Err(StartError::Listen { error, .. })
            if is_running && error.kind() == ErrorKind::AddrInUse =>
        {
            Ok(None)
        }
        bound => bound.map(Some),
    }
}
