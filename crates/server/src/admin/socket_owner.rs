//! Finds the local user that owns the client end of a loopback connection.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

/// The TCP state of a socket that a process still holds open. The kernel lists a closed socket as root's.
const ESTABLISHED: &str = "01";
/// The uid of `nobody`, which is never trusted: proxies run as `nobody`, and users of other user namespaces
/// appear under this uid.
const NOBODY: u32 = 65534;

/// Whether the socket that connects from `peer` to the local `port` belongs to root or to this process's
/// user.
pub(crate) fn is_own_user(peer: SocketAddr, port: u16) -> bool {
    let find = || {
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
            .into_iter()
            .filter_map(|path| File::open(path).ok());
        let mut rows = tables.flat_map(|table| BufReader::new(table).lines().map_while(Result::ok));
        rows.find_map(|row| owner(&row, peer, port))
    };
    // Retry once: the kernel may skip a row while other sockets open and close.
    let owner = find().or_else(find);
    owner.is_some_and(|uid| is_trusted(uid, rustix::process::geteuid().as_raw()))
}

fn is_trusted(uid: u32, own: u32) -> bool {
    uid == 0 || (uid == own && uid != NOBODY)
}

/// The uid in a row of `/proc/net/tcp` (proc_net(5)), if the row is the connection from `peer` to `port`.
fn owner(row: &str, peer: SocketAddr, port: u16) -> Option<u32> {
    let fields: Vec<&str> = row.split_ascii_whitespace().take(8).collect();
    let [_, local, remote, ESTABLISHED, _, _, _, uid] = fields[..] else { return None };
    let (local, remote) = (address(local)?, address(remote)?);
    let is_peer = local == (peer.ip().to_canonical(), peer.port());
    (is_peer && remote.0.is_loopback() && remote.1 == port).then(|| uid.parse().ok())?
}

/// Parses an address such as `0100007F:25AC`: 32-bit words in native byte order, then the port.
fn address(text: &str) -> Option<(IpAddr, u16)> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::with_capacity(16);
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&*bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&*bytes).ok()?),
    };
    Some((ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_socket_of_root_or_the_own_user_is_trusted() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (_accepted, peer) = listener.accept().unwrap();
        assert!(is_own_user(peer, port));
        assert!(!is_own_user(peer, port ^ 1));
        drop(client);
        assert!(!is_own_user(peer, port));
        for (uid, own, want) in
            [(0, 9, true), (9, 9, true), (33, 9, false), (33, 0, false), (NOBODY, NOBODY, false)]
        {
            assert_eq!(is_trusted(uid, own), want, "{uid} at a node of {own}");
        }
    }
}
