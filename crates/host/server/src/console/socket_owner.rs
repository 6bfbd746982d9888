//! Finds the local user that owns the client end of a loopback connection.

use std::net::SocketAddr;

/// The uid of `nobody`, which is never trusted: proxies run as `nobody`, and users of other user namespaces
/// appear under this uid.
const NOBODY: u32 = 65534;

/// Whether the socket that connects from `peer` to the local `port` belongs to root or to this process's
/// user. False if the platform cannot tell.
pub(crate) fn is_own_user(peer: SocketAddr, port: u16) -> bool {
    let owner = ottla_platform::loopback_peer_user(peer, port);
    owner.is_some_and(|uid| is_trusted(uid, ottla_platform::user_id()))
}

fn is_trusted(uid: u32, own: u32) -> bool {
    uid == 0 || (uid == own && uid != NOBODY)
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
        assert_eq!(is_own_user(peer, port), ottla_platform::NAME == "linux");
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
