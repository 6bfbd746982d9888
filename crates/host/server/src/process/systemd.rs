//! Notifies systemd of readiness, shutdown and liveness (`sd_notify(3)`). Does nothing unless `NOTIFY_SOCKET`
//! is set.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use sd_notify::NotifyState;
use tokio::runtime::Runtime;
use tokio::task::AbortHandle;

/// How often a slow startup extends systemd's timeout.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);

/// How long systemd waits, at least, after each extension.
const EXTEND_BY_US: u32 = 30_000_000;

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
        self.notify(&NotifyState::Ready);
        if let Some(every) = watchdog_interval() {
            // Ping from the runtime that serves clients, so that the pings stop if it hangs.
            self.repeat(runtime, NotifyState::Watchdog, every);
        }
    }

    /// Reports that the shutdown has begun.
    pub(crate) fn stopping(&self) {
        self.notify(&NotifyState::Stopping);
    }

    /// Extends systemd's startup timeout until the returned task is aborted. Log recovery may exceed that
    /// timeout.
    pub(crate) fn extend_timeout(&self, runtime: &Runtime) -> AbortHandle {
        self.repeat(runtime, NotifyState::ExtendTimeoutUsec(EXTEND_BY_US), EXTEND_INTERVAL)
    }

    fn repeat(
        &self,
        runtime: &Runtime,
        state: NotifyState<'static>,
        every: Duration,
    ) -> AbortHandle {
        let manager = self.clone();
        let task = runtime.spawn(async move {
            while manager.socket.is_some() {
                tokio::time::sleep(every).await;
                manager.notify(&state);
            }
        });
        task.abort_handle()
    }

    fn notify(&self, state: &NotifyState<'_>) {
        let Some(socket) = &self.socket else { return };
        if let Err(error) = send(socket, &state.to_string()) {
            tracing::warn!(
                "failed to notify systemd at NOTIFY_SOCKET {}: {error}",
                socket.display()
            );
        }
    }
}

/// Sends one datagram without blocking. A socket name that starts with `@` is in the abstract namespace.
///
/// `sd_notify::notify` does not support such names, and would block a network thread while the socket is full.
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
    sd_notify::watchdog_enabled().map(|timeout| timeout / 2).filter(|half| half.as_micros() > 0)
}
