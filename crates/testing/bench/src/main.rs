//! `ottla-bench`: what transactions and groups cost a broker, beside another broker in the same run.
//!
//! `txn`: one producer commits small transactions as fast as it is answered, or on a clock. `groups`: the
//! members of a consumer group join, and then only heartbeat. The broker is judged by the CPU seconds of
//! its processes and by the time until it answers; with `--versus` two brokers take turns, so that a noisy
//! machine disturbs both alike.
#![allow(clippy::disallowed_methods, reason = "a measurement reads clocks and /proc")]

mod client;
mod groups;
mod meter;
mod producer;
mod report;
mod txn;

use std::fmt::Display;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

use crate::client::BenchError;
use crate::report::Row;
use crate::txn::Cadence;

#[derive(Debug, Parser)]
#[command(name = "ottla-bench", about = "Measures Kafka-compatible brokers")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Transactions: CPU per commit, latency of a commit.
    Txn(TxnArgs),
    /// Consumer groups: CPU per heartbeat, time until all members have their partitions.
    Groups(GroupsArgs),
}

#[derive(Debug, Args)]
struct Targets {
    /// Address of the broker, HOST:PORT.
    #[arg(long)]
    broker: String,
    /// Its process ids, with commas; without them CPU is not measured.
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    /// Address of the broker to compare with.
    #[arg(long)]
    versus: Option<String>,
    /// The process ids of that one.
    #[arg(long, value_delimiter = ',')]
    versus_pid: Vec<u32>,
    /// Rounds, in each of which every broker has its turn.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Seconds of one turn, after a second that is not counted.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
}

#[derive(Debug, Args)]
struct TxnArgs {
    #[command(flatten)]
    sides: Targets,
    /// Partitions that a transaction writes to.
    #[arg(long, default_value_t = 3)]
    partitions: i32,
    /// Bytes of a record's value.
    #[arg(long, default_value_t = 1024)]
    record_bytes: usize,
}

#[derive(Debug, Args)]
struct GroupsArgs {
    #[command(flatten)]
    sides: Targets,
    /// Members of the group, one count after the other.
    #[arg(long, value_delimiter = ',', default_value = "100,1000")]
    members: Vec<usize>,
    /// Partitions of its topic.
    #[arg(long, default_value_t = 1000)]
    partitions: i32,
}

fn main() -> ExitCode {
    let done = match Cli::parse().command {
        Command::Txn(args) => transactions(&args),
        Command::Groups(args) => groups(&args),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn transactions(args: &TxnArgs) -> Result<(), String> {
    for cadence in [Cadence::Records(100), Cadence::Millis(10)] {
        args.sides.in_turns(&cadence.to_string(), &txn::ROWS, async |address, pids, seconds| {
            let (partitions, record_bytes) = (args.partitions, args.record_bytes);
            txn::run(&txn::Plan { address, pids, cadence, seconds, partitions, record_bytes }).await
        })?;
    }
    Ok(())
}

fn groups(args: &GroupsArgs) -> Result<(), String> {
    let partitions = args.partitions;
    for &members in &args.members {
        let title = format!("{members}-members-{partitions}-partitions");
        args.sides.in_turns(&title, &groups::ROWS, async |address, pids, seconds| {
            groups::run(&groups::Plan { address, pids, members, partitions, seconds }).await
        })?;
    }
    Ok(())
}

impl Targets {
    /// Every broker has its turn in each round; then the table is printed.
    fn in_turns<F: Display>(
        &self,
        title: &str,
        rows: &[Row<F>],
        turn: impl AsyncFn(&str, &[u32], u64) -> Result<F, BenchError>,
    ) -> Result<(), String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| format!("cannot start: {error}"))?;
        let mut sides = vec![("broker", &self.broker, &self.pid)];
        sides.extend(self.versus.as_ref().map(|address| ("versus", address, &self.versus_pid)));
        let mut taken: Vec<(&str, Vec<F>)> =
            sides.iter().map(|(name, ..)| (*name, Vec::new())).collect();
        for round in 0..self.rounds {
            for ((name, address, pids), (_, figures)) in sides.iter().zip(&mut taken) {
                let figure = runtime
                    .block_on(turn(address, pids, self.seconds))
                    .map_err(|error| format!("{name} {address}: {error}"))?;
                println!("round {} {title} {name}: {figure}", round + 1);
                figures.push(figure);
            }
        }
        print!("{}", report::table(title, &taken, rows));
        Ok(())
    }
}
