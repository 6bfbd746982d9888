//! Notifies systemd of readiness, shutdown and liveness (`sd_notify(3)`). Does nothing unless `NOTIFY_SOCKET`
//! is set.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::task::AbortHandle;

/// How often a slow startup extends systemd's timeout.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);

/// How long systemd waits, at least, after each extension.
const EXTEND_BY: Duration = Duration::from_secs(30);

/// The service manager that started this process, if any.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceManager {
    socket: Option<OsString>,
}

impl ServiceManager {
    pub(crate) fn from_env() -> Self {
        Self { socket: std::env::var_os("NOTIFY_SOCKET").filter(|path| !path.is_empty()) }
    }

    /// Reports that the node serves clients, and starts the watchdog pings if systemd expects them.
    pub(crate) fn ready(&self, runtime: &Runtime) {
        self.notify("READY=1");
        if let Some(every) = watchdog_interval() {
            // Ping from the runtime that serves clients, so that the pings stop if it hangs.
            self.repeat(runtime, "WATCHDOG=1".to_owned(), every);
        }
    }

    /// Reports that the shutdown has begun.
    pub(crate) fn stopping(&self) {
        self.notify("STOPPING=1");
    }

    /// Extends systemd's startup timeout until the returned task is aborted. Log recovery may exceed that
    /// timeout.
    pub(crate) fn extend_timeout(&self, runtime: &Runtime) -> AbortHandle {
        let message = format!("EXTEND_TIMEOUT_USEC={}", EXTEND_BY.as_micros());
        self.repeat(runtime, message, EXTEND_INTERVAL)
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

/// Sends one datagram without blocking. A socket name that starts with `@` is in the abstract namespace.
fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => ottla_platform::abstract_socket_address(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(true)?;
    sender.send_to_addr(message.as_bytes(), &address).map(|_| ())
}

/// Half of `WATCHDOG_USEC`, unless `WATCHDOG_PID` names another process.
fn watchdog_interval() -> Option<Duration> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let ours = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    number("WATCHDOG_USEC")
        .filter(|&allowed| ours && allowed > 1)
        .map(|allowed| Duration::from_micros(allowed / 2))
}
