//! Sending on sockets, and their options.

use std::io::{self, IoSlice};
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;

use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags, sockopt};

use super::kernel;
use crate::{ReservedPort, SocketBuffer};

/// Sends a prefix of `parts` without raising SIGPIPE, and returns its length. `more` announces that more bytes
/// follow at once, so the kernel may fill the packet with them.
///
/// # Errors
/// The socket's error; `AGAIN` if a non-blocking socket is full.
#[inline]
pub fn send(socket: BorrowedFd<'_>, parts: &[IoSlice<'_>], more: bool) -> Result<usize, Errno> {
    let flags = SendFlags::NOSIGNAL | if more { SendFlags::MORE } else { SendFlags::empty() };
    match parts {
        [only] => rustix::net::send(socket, only, flags),
        _ => rustix::net::sendmsg(socket, parts, &mut SendAncillaryBuffer::default(), flags),
    }
}

/// Sends up to `count` bytes of a file without copying them (`sendfile`).
///
/// # Errors
/// Unsupported if the caller has to copy the bytes; otherwise the error of the socket or the file.
#[inline]
pub fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    mut position: u64,
    count: usize,
) -> Result<usize, Errno> {
    rustix::fs::sendfile(socket, file, Some(&mut position), count)
}

/// Holds back bytes that fill no packet, or sends them (`TCP_CORK`).
///
/// # Errors
/// The socket's error.
#[inline]
pub fn set_cork(socket: BorrowedFd<'_>, is_corked: bool) -> Result<(), Errno> {
    sockopt::set_tcp_cork(socket, is_corked)
}

/// Sets the number of bytes with which the socket becomes readable (`SO_RCVLOWAT`). Lowering the mark reports
/// the bytes that have already arrived.
///
/// # Errors
/// The socket's error. Unsupported before Linux 4.18.
#[inline]
pub fn set_receive_low_mark(socket: BorrowedFd<'_>, bytes: i32) -> io::Result<()> {
    // Older kernels neither report those bytes nor enlarge the receive buffer for the mark, so the reader could wait forever.
    if kernel::version() < (4, 18) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    // SAFETY: the descriptor is open, and the option's value is a `c_int` that lives until the call returns.
    let done = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            (&raw const bytes).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sets the size of a socket buffer, within the system's limits.
///
/// # Errors
/// The socket's error.
pub fn set_buffer_size(socket: BorrowedFd<'_>, buffer: SocketBuffer, bytes: u32) -> io::Result<()> {
    let socket = socket2::SockRef::from(&socket);
    match buffer {
        SocketBuffer::Send => socket.set_send_buffer_size(bytes as usize),
        SocketBuffer::Receive => socket.set_recv_buffer_size(bytes as usize),
    }
}

/// The address of a Unix socket in the abstract namespace.
///
/// # Errors
/// The name is too long.
pub fn abstract_socket_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Reserves a free TCP port. The kernel rejects connections to it while nothing listens there.
///
/// # Errors
/// No port or no file descriptor is free.
pub fn reserve_port() -> io::Result<ReservedPort> {
    ReservedPort::bind(Ipv4Addr::LOCALHOST)
}
