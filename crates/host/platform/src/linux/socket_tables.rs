//! The kernel's tables of sockets and routes in `/proc/net`.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The TCP state of a socket that a process still holds open. The kernel lists a closed socket as root's.
const ESTABLISHED: &str = "01";

/// The user that owns the open socket which connects from `peer` to `port` on a loopback address.
#[must_use]
pub fn loopback_peer_user(peer: SocketAddr, port: u16) -> Option<u32> {
    let find = || {
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
            .into_iter()
            .filter_map(|path| File::open(path).ok());
        let mut rows = tables.flat_map(|table| BufReader::new(table).lines().map_while(Result::ok));
        rows.find_map(|row| owner(&row, peer, port))
    };
    // Retry once: the kernel may skip a row while other sockets open and close.
    find().or_else(find)
}

/// The gateway of the default IPv4 route.
#[must_use]
pub fn default_gateway() -> Option<IpAddr> {
    gateway_of(&std::fs::read_to_string("/proc/net/route").ok()?)
}

/// The uid in a row of `/proc/net/tcp` (proc_net(5)), if the row is the connection from `peer` to `port`.
fn owner(row: &str, peer: SocketAddr, port: u16) -> Option<u32> {
    let fields: Vec<&str> = row.split_ascii_whitespace().take(8).collect();
    let [_, local, remote, ESTABLISHED, _, _, _, uid] = fields[..] else { return None };
    let (local_ip, local_port) = address(local)?;
    let (remote_ip, remote_port) = address(remote)?;
    let is_from_peer = local_ip == peer.ip().to_canonical() && local_port == peer.port();
    let is_to_listener = remote_ip.is_loopback() && remote_port == port;
    if is_from_peer && is_to_listener { uid.parse().ok() } else { None }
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

/// Parses the default gateway from `/proc/net/route`, whose addresses are hexadecimal in host byte order.
fn gateway_of(routes: &str) -> Option<IpAddr> {
    routes.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (destination, gateway) = (fields.next()?, fields.next()?);
        let gateway = u32::from_str_radix(gateway, 16).ok().filter(|gateway| *gateway != 0)?;
        (destination == "00000000").then(|| Ipv4Addr::from(gateway.to_ne_bytes()).into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn the_gateway_is_that_of_the_default_route() {
        let head = "Iface\tDestination\tGateway \tFlags\n";
        let own = "eth0\t000011AC\t00000000\t0001\n";
        assert_eq!(gateway_of(&format!("{head}{own}")), None);
        let routes = format!("{head}{own}eth0\t00000000\t010011AC\t0003\n");
        assert_eq!(gateway_of(&routes), Some(IpAddr::from([172, 17, 0, 1])));
    }
}
