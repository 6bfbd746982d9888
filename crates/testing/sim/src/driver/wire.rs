//! The broker's end of a connection: accepting it and serializing its responses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use ottla_broker::{Broker, Connection, ConnectionInfo, Listener, ListenerKind, Part, Response};
use ottla_protocol::records::{BatchView, crc32c};

use super::env::{ConnectionWake, SimEnv};
use super::network::Address;

/// The byte position of the CRC in a batch. The CRC covers the bytes from `CRC_FROM` on.
const CRC_AT: usize = 17;
const CRC_FROM: usize = 21;

/// The reason why the records of a response are unreadable.
pub(crate) enum WriteError {
    /// The log was truncated after the response was built.
    Truncated,
    /// The disk returned an error.
    Io(std::io::Error),
}

/// Creates the broker's end of a new connection to a listener.
pub(crate) fn accept(
    broker: &Arc<Broker>,
    env: &Arc<SimEnv>,
    id: u64,
    to: Address,
    principal: &'static str,
) -> Connection {
    let (kind, port) = (to.kind, to.port());
    let name = match kind {
        ListenerKind::Broker => "PLAINTEXT",
        ListenerKind::Controller => "CONTROLLER",
    };
    let listener =
        Listener { name: name.to_owned(), kind, advertised: None, port, gateway: None, sasl: None };
    let address = |last, port| SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)), port);
    let info = ConnectionInfo {
        id,
        peer: address(2, 10_000 + (id % 50_000) as u16),
        local: address(1, port),
        listener: Arc::new(listener),
        principal: principal.into(),
        is_by_token: false,
        software: Default::default(),
        broker: Default::default(),
        trail: Default::default(),
    };
    let wake = ConnectionWake { env: Arc::clone(env), connection: id };
    Connection::new(Arc::clone(broker), info, Arc::new(wake))
}

/// Serializes a response without its size prefix, reading its records from the log. If `corrupt` is true,
/// changes one byte in the first batch of each log slice and recomputes that batch's CRC.
pub(crate) fn flatten(response: Response, corrupt: bool) -> Result<Bytes, WriteError> {
    let mut frame = Vec::new();
    for part in response.parts {
        match part {
            Part::Bytes(bytes) => frame.extend_from_slice(&bytes),
            Part::Slice(slice) => {
                let read = slice.read();
                if !slice.is_intact() {
                    return Err(WriteError::Truncated);
                }
                let mut bytes = read.map_err(WriteError::Io)?;
                if corrupt {
                    corrupt_batch(&mut bytes);
                }
                frame.extend_from_slice(&bytes);
            }
        }
    }
    let frame = Bytes::from(frame);
    let size = frame.get(..4).and_then(|size| size.try_into().ok()).map(u32::from_be_bytes);
    assert_eq!(size, u32::try_from(frame.len() - 4).ok(), "the size of the frame");
    Ok(frame.slice(4..))
}

fn corrupt_batch(bytes: &mut [u8]) {
    let Ok(size) = BatchView::parse(bytes).map(|batch| batch.size()) else { return };
    let batch = &mut bytes[..size];
    // Change the last byte of the last record's value. Only that record's header count follows it.
    batch[size - 2] ^= 0x40;
    let crc = crc32c(&batch[CRC_FROM..]);
    batch[CRC_AT..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
}
