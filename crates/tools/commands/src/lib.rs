//! The commands of the `ottla` binary: the native ones (`commands`) and Kafka's tools (`kafka_tools`).
//!
//! The two command families do not import each other. They share the admin client of `ottla_client` and the
//! other modules here, except `shared`, which is the layer below the native commands.
//!
//! The exit codes are in docs/CLI.md: 0 success, 1 failure, 2 usage error, 3 no broker reachable, 4 not
//! found, 70 internal error, and 128 plus the number of a terminating signal.
#![allow(clippy::disallowed_methods, reason = "a command reads clocks and files")]
// Errors and warnings may relay a client's text, which the functions of `failure` escape.
#![warn(clippy::print_stderr)]

mod args;
mod client_properties;
mod commands;
mod container;
mod failure;
mod interfaces;
mod io;
mod kafka_tools;
mod logdump;
mod profiles;
mod runtime;
mod scram;
mod secrets;
mod shared;
mod storage_format;

pub(crate) use ottla_client as client;
pub(crate) use ottla_client::{pattern, properties, time};
use std::process::ExitCode;
use std::time::Instant;

use clap::CommandFactory;
pub use ottla_health::version::set_commit;

use crate::args::{Args, Command};
use crate::failure::{Failure, Outcome, failed};

/// Runs the command that the arguments of the process name.
pub fn main() -> ExitCode {
    let started = Instant::now();
    failure::install_panic_hook();
    let arguments: Vec<_> = std::env::args_os().collect();
    let words: Vec<_> = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    if let Some(code) = kafka_tools::run(&words) {
        return ExitCode::from(code);
    }
    match run(args::parse(arguments).command, started) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !matches!(failure, Failure::OutputClosed | Failure::Signal(_)) {
                failure::print_error(format_args!("ottla: {failure}"));
            }
            ExitCode::from(failure::exit_code(&failure))
        }
    }
}

fn run(command: Command, started: Instant) -> Outcome {
    match command {
        Command::Start(args) => {
            failure::remove_panic_hook();
            let (launch, topics) = (args.launch(), args.initial_topics()?);
            ottla_server::run(&args.prepare()?, &launch, args::fixture(), topics, started)
                .map_err(failed)
        }
        Command::Container(command) => {
            failure::remove_panic_hook();
            container::run(command, started)
        }
        Command::Storage(args) => commands::storage::run(args),
        Command::Health(args) => commands::health::run(&args),
        Command::Doctor(args) => commands::doctor::run(&args),
        Command::Top(args) => commands::top::run(&args),
        Command::Topic(args) => commands::topic::run(args),
        Command::Group(args) => commands::group::run(args),
        Command::Config(args) => commands::config::run(args),
        Command::Quota(args) => commands::quota::run(args),
        Command::User(args) => commands::user::run(&args),
        Command::Acl(args) => commands::acl::run(&args),
        Command::Txn(args) => commands::txn::run(args),
        Command::Schema(args) => commands::schema::run(&args),
        Command::Cluster(args) => commands::cluster::run(args),
        Command::Migrate(args) => commands::migrate::run(&args),
        Command::Mirror(args) => commands::mirror::run(&args),
        Command::Remote(args) => commands::remote::run(&args),
        Command::Profile(args) => commands::profile::run(args),
        Command::Debug(args) => commands::debug::run(&args),
        Command::Log(args) => commands::log::run(args),
        Command::Interfaces => interfaces::print(),
        Command::Manual { folder } => commands::manual::write(Args::command(), &folder),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "ottla", &mut script);
            let mut out = io::output::Out::new(io::output::Format::Table);
            out.raw(&script)?;
            out.flush()
        }
    }
}
