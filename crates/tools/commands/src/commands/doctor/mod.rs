//! `ottla doctor`: diagnoses problems with connectivity, disks and operating system limits.

mod bootstrap;
mod certificate;
mod cluster;
mod local;
mod network;
mod node;

use std::path::PathBuf;

use ottla_config::{BrokerConfig, SecurityProtocol};

use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::runtime::block_on;
use crate::shared::admin_listener::local_address;
use crate::shared::common::Common;
use crate::shared::findings::{Finding, Verdict, show};
use crate::shared::node_config::ConfigArgs;

pub(crate) const EXAMPLES: &str = "\
The command connects to the brokers and to every advertised address. On the local machine, it checks
memory, the open file limit, the clock and the log directories (from --config, --data-dir or the
default): write access, free disk space and fsync latency, for which it writes and removes a few
small files.

With --config, it runs the checks of `ottla start`, even if the node is running: settings, key
stores, login modules, listener addresses, log directories and stored metadata. Run it as the node's
user. Unless you select a cluster, it connects to that file's PLAINTEXT listener. With tiered
storage, it uploads, reads and deletes a small object in the store. A setting that asks for
protection without effect fails the check `protection`, although an existing node starts with it.

It also reports the cluster's health issues, as `ottla cluster health` does, and the node's own
issues from its admin listener (--admin or ottla.admin.listener). With several bootstrap servers, it
checks that they belong to one cluster.

The exit code is 1 if a check fails. Warnings do not affect it.

Examples:
  ottla doctor
  ottla doctor -b broker-1:9092
  ottla doctor --config /etc/kafka/server.properties";

#[derive(Debug, clap::Args)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    config: ConfigArgs,
    /// Check only the local machine; do not connect to a broker
    #[arg(long)]
    local: bool,
    /// Admin listener of the node; empty to skip this check [default: ottla.admin.listener,
    /// 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
}

pub(crate) fn run(args: &DoctorArgs) -> Outcome {
    let mut out = Out::new(args.common.output);
    out.outlive_reader();
    let mut findings = Vec::new();
    let config = args.config.load()?;
    let options = args.config.options();
    if !args.local {
        findings = check_running(args, &config, options.config.is_some())?;
    }
    if options.config.is_some() || (args.local && !options.overrides.is_empty()) {
        findings.extend(local::startup(&options));
    }
    findings.extend(local::check(&directories(&args.config, &config)));
    show(&findings, &mut out)?;
    out.flush()?;
    match findings.iter().filter(|finding| finding.verdict == Verdict::Failed).count() {
        0 => Ok(()),
        count => Err(Failure::Failed(format!("{count} check(s) failed"))),
    }
}

/// Checks the cluster, and the node's admin listener. Unless the user selects a cluster, it is that of the configuration file.
fn check_running(
    args: &DoctorArgs,
    config: &BrokerConfig,
    has_file: bool,
) -> Outcome<Vec<Finding>> {
    let mut selection = args.common.servers.select()?;
    let is_own_node = has_file && selection.address.is_none() && selection.file.is_none();
    if is_own_node {
        selection.address = plaintext_address(config);
    }
    let target = selection.target(args.common.timeout())?;
    let is_local = is_own_node || target.brokers.iter().any(network::is_loopback);
    let mut findings = if is_own_node && selection.address.is_none() {
        let found = "not checked: the node has no PLAINTEXT broker listener".to_owned();
        vec![Finding::warning(
            "connection",
            found,
            "pass --client-config, or --local to skip this check",
        )]
    } else {
        block_on(network::check(target.clone()))?
    };
    // The advertised addresses are checked only after a broker has returned its metadata.
    let is_connected = findings.iter().any(|one| one.check == "advertised");
    let assessed = is_connected.then(|| block_on(cluster::check(target))).transpose()?;
    let configured = config.text("ottla.admin.listener").map(str::trim);
    let is_named = args.admin.is_some() || configured.is_some();
    let local = local_address();
    // Check the default admin address only if a broker is local: the address points at this machine.
    let default_admin = if is_named || is_local { configured.unwrap_or(&local) } else { "" };
    let admin = selection.admin_listener(args.admin.as_deref(), default_admin).ok();
    if let Some(mut admin) = admin.filter(|admin| !admin.address.is_empty()) {
        admin.is_named |= is_named;
        findings.extend(node::check(&admin, is_named));
    }
    if let Some(assessed) = assessed {
        cluster::add(&mut findings, assessed);
    }
    Ok(findings)
}

/// The address at which the node of a configuration file serves this machine without credentials.
fn plaintext_address(config: &BrokerConfig) -> Option<String> {
    let listener =
        config.broker_listeners().iter().find(|it| it.protocol == SecurityProtocol::Plaintext)?;
    Some(match listener.server.host.as_str() {
        "" | "0.0.0.0" | "::" => format!("localhost:{}", listener.server.port),
        _ => listener.server.to_string(),
    })
}

/// The data directories to check. A default directory is included only if it exists.
fn directories(args: &ConfigArgs, config: &BrokerConfig) -> Vec<PathBuf> {
    let dirs = ottla_server::all_dirs(config).into_iter();
    let named = args.names_directory();
    dirs.filter(|dir| named || dir.exists()).collect()
}
