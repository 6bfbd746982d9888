//! The types that both implementations share.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

/// The resources that this process uses. A value is `None` if the system does not report it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ProcessUsage {
    /// User and system CPU time since the process started.
    pub cpu_seconds: Option<f64>,
    /// The resident set size.
    pub resident_bytes: Option<u64>,
    /// The size of the virtual address space.
    pub virtual_bytes: Option<u64>,
    /// The number of threads.
    pub threads: Option<u64>,
    /// The number of open file descriptors.
    pub descriptors: Option<u64>,
}

/// The bytes that this process has transferred from and to disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IoCounters {
    /// Bytes read from disks, not from the page cache.
    pub read_bytes: u64,
    /// Bytes written to disks.
    pub write_bytes: u64,
}

/// The machine's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// The physical memory.
    pub total_bytes: u64,
    /// The memory that programs can allocate without swapping.
    pub available_bytes: u64,
}

/// The capacity of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// The size of the file system.
    pub total_bytes: u64,
    /// The bytes that an unprivileged process can still write.
    pub available_bytes: u64,
}

/// One of a socket's two kernel buffers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketBuffer {
    /// `SO_SNDBUF`.
    Send,
    /// `SO_RCVBUF`.
    Receive,
}

/// A TCP port that the kernel assigns to no other socket while this value lives. A listener with `SO_REUSEADDR`
/// can bind the port on 127.0.0.1, any number of times in turn.
#[derive(Debug)]
pub struct ReservedPort {
    _socket: Socket,
    port: u16,
}

impl ReservedPort {
    /// The port number.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Binds a socket that never listens.
    pub(crate) fn bind(address: Ipv4Addr) -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((address, 0)).into())?;
        // With the option set before `bind`, some kernels would pick a port that is already reserved.
        socket.set_reuse_address(true)?;
        let local = socket.local_addr()?.as_socket();
        let local = local.ok_or_else(|| io::Error::other("the socket has no IP address"))?;
        Ok(Self { _socket: socket, port: local.port() })
    }
}
