//! Probes another broker's listener with a bare TCP connection, which needs none of its security settings.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::CallError;
use ottla_raft::Address;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::peers::dns::DnsCache;

/// Remembers the socket address at which each listener last accepted a probe.
#[derive(Default)]
pub(crate) struct Prober {
    reached: Mutex<BTreeMap<Address, SocketAddr>>,
}

impl Prober {
    /// Returns [`CallError::Refused`] only if the address that accepted an earlier probe now rejects the
    /// connection. A name that does not resolve, or resolves elsewhere, proves nothing about the process.
    pub(crate) async fn probe(&self, dns: &Arc<DnsCache>, to: &Address) -> Result<(), CallError> {
        self.connect(to, dns.resolve(&to.host, to.port).await.unwrap_or_default()).await
    }

    async fn connect(&self, to: &Address, mut resolved: Vec<SocketAddr>) -> Result<(), CallError> {
        let reached = self.reached.lock().get(to).copied();
        // Try the known address last, because `connect` returns the last address's error.
        resolved.retain(|address| Some(*address) != reached);
        resolved.extend(reached);
        let connected = TcpStream::connect(&*resolved).await.and_then(|stream| stream.peer_addr());
        let address = connected.map_err(|error| {
            let message = format!("failed to connect to {}:{}: {error}", to.host, to.port);
            if reached.is_some() && is_unreachable(&error) {
                CallError::Refused(message)
            } else {
                CallError::NoAnswer(message)
            }
        })?;
        self.reached.lock().insert(to.clone(), address);
        Ok(())
    }
}

/// Whether a connection attempt times out, as across a broken network. The host of a stopped or frozen process
/// responds, and the name of a deleted pod does not resolve.
pub(crate) async fn is_silent(dns: &Arc<DnsCache>, to: &Address, limit: Duration) -> bool {
    let Ok(Ok(resolved)) = timeout(limit, dns.resolve(&to.host, to.port)).await else {
        return false;
    };
    timeout(limit, TcpStream::connect(&*resolved)).await.is_err()
}

/// Whether a connection failed because no process listens at the address, or its host is gone.
pub(crate) fn is_unreachable(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frozen_or_stopped_process_is_not_silent() {
        let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stopped = ottla_platform::reserve_port().unwrap();
        for port in [frozen.local_addr().unwrap().port(), stopped.port()] {
            let to = Address { host: "127.0.0.1".to_owned(), port };
            assert!(!is_silent(&Arc::default(), &to, Duration::from_secs(60)).await);
        }
    }

    #[tokio::test]
    async fn only_the_address_that_accepted_before_can_prove_a_broker_dead() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (right, wrong) = (listener.local_addr().unwrap(), closed.local_addr().unwrap());
        let (prober, to) = (Prober::default(), Address { host: "broker".to_owned(), port: 1 });
        assert!(matches!(prober.connect(&to, vec![wrong]).await, Err(CallError::NoAnswer(_))));
        for resolved in [vec![right], vec![], vec![wrong]] {
            assert_eq!(prober.connect(&to, resolved).await, Ok(()));
        }
        drop(listener);
        assert!(matches!(prober.connect(&to, vec![]).await, Err(CallError::Refused(_))));
    }
}
