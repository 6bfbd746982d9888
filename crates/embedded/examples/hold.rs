//! Starts a broker or a cluster, prints its bootstrap servers, and runs until standard input ends.
//!
//! Usage: `hold [NODES] [KEY=VALUE]...`. One node, the default, is a `Broker`; more are a `Cluster`.

use std::error::Error;
use std::io;
use std::process::ExitCode;

use ottla_embedded::{Broker, Cluster};

const USAGE: &str = "usage: hold [NODES] [KEY=VALUE]...";

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hold: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1).peekable();
    let nodes = args.next_if(|arg| !arg.contains('='));
    let nodes: usize = nodes.map_or(Ok(1), |text| text.parse()).map_err(|_| USAGE)?;
    let (mut broker, mut cluster) = (Broker::builder(), Cluster::builder(nodes));
    for arg in args {
        let (key, value) = arg.split_once('=').ok_or(USAGE)?;
        broker = broker.set(key, value);
        cluster = cluster.set(key, value);
    }
    if nodes == 1 {
        let broker = broker.start()?;
        hold(&broker.bootstrap_servers())?;
        broker.shutdown()?;
    } else {
        let cluster = cluster.start()?;
        hold(&cluster.bootstrap_servers())?;
        cluster.shutdown()?;
    }
    Ok(())
}

fn hold(bootstrap_servers: &str) -> io::Result<()> {
    println!("{bootstrap_servers}");
    io::copy(&mut io::stdin().lock(), &mut io::sink()).map(drop)
}
