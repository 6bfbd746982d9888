//! `ottla top`: the console's overview in a terminal.

mod interactive;
mod keys;
mod screen;
mod snapshot;
mod table;
mod terminal;
mod views;

use std::io::IsTerminal;
use std::time::Duration;

use self::snapshot::Snapshot;
use crate::failure::{Failure, Outcome};
use crate::io::output::{Format, Out};
use crate::shared::admin_listener::{Admin, local_address};
use crate::shared::servers::ClientArgs;

pub(crate) const EXAMPLES: &str =
    "The command reads cluster-wide metrics from the console of one node. If the node requires
authentication, provide a user and password with --client-config, or set OTTLA_CONSOLE_TOKEN to the
console's token; the node's log says where that is. The console has no TLS, so the password of a
cluster with TLS goes only to a loopback address that --admin or the profile names.

On a terminal, 1 to 6 switch views, ? lists the keys and q quits. Otherwise, or with --once, the
overview is printed once.

Examples:
  ottla top
  ottla top -C admin.properties --admin 127.0.0.1:9644
  ottla top --once -o json";

#[derive(Debug, clap::Args)]
pub(crate) struct TopArgs {
    /// Admin listener of the node [default: ottla.admin.listener from the profile, or
    /// 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
    /// Refresh interval in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    interval: f64,
    /// Print once and exit
    #[arg(long)]
    once: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

pub(crate) fn run(args: &TopArgs) -> Outcome {
    let interval = Duration::try_from_secs_f64(args.interval).map_err(|_| {
        Failure::Usage(format!("--interval {} is not a valid duration", args.interval))
    })?;
    let selection = args.client.select()?;
    let mut console =
        Admin::new(&selection.admin_listener(args.admin.as_deref(), &local_address())?)?;
    let first = Snapshot::fetch(&mut console)?;
    let is_screen =
        std::io::stdout().is_terminal() && std::env::var_os("TERM") != Some("dumb".into());
    if is_screen && !args.once && args.output == Format::Table {
        return interactive::run(console, first, interval);
    }
    // Fetch again after the interval, because the node needs two samples to compute rates.
    std::thread::sleep(interval);
    let snapshot = Snapshot::fetch(&mut console)?;
    let mut out = Out::new(args.output);
    out.report(&snapshot.to_json(), || screen::printout(&snapshot))?;
    out.flush()
}
