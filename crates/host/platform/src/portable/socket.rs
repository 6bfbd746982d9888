//! Sending on sockets, and their options.

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::BorrowedFd;

use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags, sockopt};

use crate::{ReservedPort, SocketBuffer};

/// POSIX and macOS 11 have this flag, but rustix does not name it for macOS.
const NO_SIGNAL: SendFlags = SendFlags::from_bits_retain(libc::MSG_NOSIGNAL.cast_unsigned());

/// The smallest socket buffer to request. macOS rejects a size of 0.
const BUFFER_BYTES_MIN: u32 = 2048;

/// Sends a prefix of `parts` without raising SIGPIPE, and returns its length. POSIX has no use for `_more`.
///
/// # Errors
/// The socket's error; `AGAIN` if a non-blocking socket is full.
#[inline]
pub fn send(socket: BorrowedFd<'_>, parts: &[IoSlice<'_>], _more: bool) -> Result<usize, Errno> {
    match parts {
        // macOS rejects a `sendmsg` without buffers.
        [] => Ok(0),
        [only] => rustix::net::send(socket, only, NO_SIGNAL),
        _ => rustix::net::sendmsg(socket, parts, &mut SendAncillaryBuffer::default(), NO_SIGNAL),
    }
}

/// Would send a file without copying it.
///
/// # Errors
/// Always unsupported, so the caller copies the bytes.
#[inline]
pub fn send_file(
    _socket: BorrowedFd<'_>,
    _file: BorrowedFd<'_>,
    _position: u64,
    _count: usize,
) -> Result<usize, Errno> {
    Err(Errno::NOSYS)
}

/// Would hold back bytes that fill no packet.
///
/// # Errors
/// Always unsupported: on macOS, clearing `TCP_NOPUSH` does not send the bytes that it held back.
#[inline]
pub fn set_cork(_socket: BorrowedFd<'_>, _is_corked: bool) -> Result<(), Errno> {
    Err(Errno::NOSYS)
}

/// Would set the number of bytes with which the socket becomes readable.
///
/// # Errors
/// Always unsupported: POSIX does not promise that lowering `SO_RCVLOWAT` reports the bytes that have already
/// arrived, so a request could stay unread.
#[inline]
pub fn set_receive_low_mark(_socket: BorrowedFd<'_>, _bytes: i32) -> io::Result<()> {
    Err(Errno::NOSYS.into())
}

/// Sets the size of a socket buffer, within the system's limits. Linux caps a size above its limit, but macOS
/// rejects one above `kern.ipc.maxsockbuf`.
///
/// # Errors
/// The socket's error.
pub fn set_buffer_size(socket: BorrowedFd<'_>, buffer: SocketBuffer, bytes: u32) -> io::Result<()> {
    Ok(set_largest(bytes, |bytes| match buffer {
        SocketBuffer::Send => sockopt::set_socket_send_buffer_size(socket, bytes as usize),
        SocketBuffer::Receive => sockopt::set_socket_recv_buffer_size(socket, bytes as usize),
    })?)
}

/// Would return the address of a Unix socket in the abstract namespace.
///
/// # Errors
/// Always unsupported.
pub fn abstract_socket_address(_name: &[u8]) -> io::Result<std::os::unix::net::SocketAddr> {
    Err(super::unsupported("abstract socket addresses"))
}

/// Reserves a free TCP port. It binds the wildcard address, because BSD systems reject a second socket on exactly
/// the same address. While nothing listens on the port, they may drop connection attempts instead of rejecting them.
///
/// # Errors
/// No port or no file descriptor is free.
pub fn reserve_port() -> io::Result<ReservedPort> {
    ReservedPort::bind(Ipv4Addr::UNSPECIFIED)
}

/// The user that owns the client end of a loopback connection: unknown.
#[must_use]
pub fn loopback_peer_user(_peer: SocketAddr, _port: u16) -> Option<u32> {
    None
}

/// The gateway of the default IPv4 route: unknown.
#[must_use]
pub fn default_gateway() -> Option<IpAddr> {
    None
}

/// Halves the size until `set` no longer rejects it as too large.
fn set_largest(bytes: u32, mut set: impl FnMut(u32) -> Result<(), Errno>) -> Result<(), Errno> {
    let mut bytes = bytes.clamp(BUFFER_BYTES_MIN, i32::MAX.cast_unsigned());
    loop {
        match set(bytes) {
            Err(Errno::NOBUFS) if bytes > BUFFER_BYTES_MIN => bytes /= 2,
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_that_is_too_large_shrinks_until_the_kernel_accepts_it() {
        for (wanted, limit, want) in [
            (1 << 20, 6 << 20, Ok(1 << 20)),
            (64 << 20, 6 << 20, Ok(4 << 20)),
            (0, 6 << 20, Ok(BUFFER_BYTES_MIN)),
            (1 << 20, 0, Err(Errno::NOBUFS)),
        ] {
            let mut last = 0;
            let result = set_largest(wanted, |bytes| {
                last = bytes;
                if bytes > limit { Err(Errno::NOBUFS) } else { Ok(()) }
            });
            assert_eq!(result.map(|()| last), want, "{wanted} of {limit}");
        }
    }
}
