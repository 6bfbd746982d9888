//! What a service manager is told (`sd_notify(3)`): when the node serves, when it stops, and that it
//! lives. Without `NOTIFY_SOCKET` in the environment nobody is told anything.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::task::AbortHandle;

/// A start or a stop that takes long says so every so often.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);

/// For how long the service manager then waits at least.
const EXTEND_BY: Duration = Duration::from_secs(30);

/// The service manager of this process.
#[derive(Debug, Clone)]
pub(crate) struct ServiceManager {
    socket: Option<OsString>,
}

impl ServiceManager {
    /// The one that the environment names.
    pub(crate) fn from_env() -> Self {
        Self { socket: std::env::var_os("NOTIFY_SOCKET").filter(|path| !path.is_empty()) }
    }

    /// The node serves clients. From now on a watchdog hears of it as often as it asks for.
    pub(crate) fn ready(&self, runtime: &Runtime) {
        self.notify("READY=1");
        if let Some(every) = watchdog_interval() {
            // From the threads that serve clients: if those stand still, so does this.
            self.repeat(runtime, "WATCHDOG=1".to_owned(), every);
        }
    }

    /// The node stops.
    pub(crate) fn stopping(&self) {
        self.notify("STOPPING=1");
    }

    /// Asks for patience until the task is aborted: recovering logs may take longer than a service
    /// manager waits for a start.
    pub(crate) fn extend_timeout(&self, runtime: &Runtime) -> AbortHandle {
        self.repeat(
            runtime,
            format!("EXTEND_TIMEOUT_USEC={}", EXTEND_BY.as_micros()),
            EXTEND_INTERVAL,
        )
    }

    fn repeat(&self, runtime: &Runtime, message: String, every: Duration) -> AbortHandle {
        let manager = self.clone();
        let task = runtime.spawn(async move {
            while manager.socket.is_some() {
                tokio::time::sleep(every).await;
                manager.notify(&message);
            }
        });
        task.abort_handle()
    }

    fn notify(&self, message: &str) {
        let Some(socket) = &self.socket else { return };
        if let Err(error) = send(socket, message) {
            tracing::warn!(
                "failed to notify systemd at NOTIFY_SOCKET {}: {error}",
                socket.display()
            );
        }
    }
}

/// Sends one datagram; a name that begins with `@` is an abstract one.
fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(true)?;
    sender.send_to_addr(message.as_bytes(), &address).map(|_| ())
}

/// Half of what `WATCHDOG_USEC` allows, if it is meant for this process.
fn watchdog_interval() -> Option<Duration> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let ours = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    number("WATCHDOG_USEC")
        .filter(|&allowed| ours && allowed > 1)
        .map(|allowed| Duration::from_micros(allowed / 2))
}
