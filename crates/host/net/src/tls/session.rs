//! One TLS connection: drives the state machine of `rustls` between the two buffers.

use std::io;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus,
};
use rustls::{Error, ProtocolVersion};
use tokio::io::ReadBuf;
use tokio::net::TcpStream;

use super::incoming::Incoming;
use super::outgoing::Outgoing;

/// Plaintext of a full record.
const RECORD_BYTES: usize = 16 << 10;
/// Plaintext that is encrypted and written at once. Its records stay below malloc's mmap threshold of 128 KiB.
pub(crate) const WRITE_BYTES: usize = 6 * RECORD_BYTES;
/// TLS 1.2 cannot update its keys, and `rustls` stops encrypting after 2^24 records, even within a response. Such a
/// connection is closed between two responses, after half as many.
const TLS12_RECORDS_MAX: u64 = 1 << 23;
/// Consecutive bytes of records without application data. `rustls` limits key updates and empty records
/// separately, so a client could alternate between them and never send a request.
const CONTROL_BYTES_MAX: usize = 32 << 10;

/// The TLS state of one connection.
pub(crate) struct Session {
    pub(super) connection: UnbufferedServerConnection,
    pub(super) incoming: Incoming,
    pub(crate) outgoing: Outgoing,
    /// The rest of a decrypted record that did not fit into the reader's buffer.
    plaintext: Bytes,
    /// The client sent close_notify.
    has_ended: bool,
    /// The first error. `rustls` must not process input after one.
    failure: Option<Error>,
    control_bytes: usize,
    records_written: u64,
}

/// Why the state machine runs.
enum Goal<'a, 'b> {
    /// Decrypt until the reader's buffer is full or the input is used up.
    Read(&'a mut ReadBuf<'b>),
    Encrypt(&'a [u8]),
    CloseNotify,
}

impl Session {
    pub(super) fn new(connection: UnbufferedServerConnection) -> Self {
        Self {
            connection,
            incoming: Incoming::default(),
            outgoing: Outgoing::default(),
            plaintext: Bytes::new(),
            has_ended: false,
            failure: None,
            control_bytes: 0,
            records_written: 0,
        }
    }

    /// Processes the received handshake messages. It keeps application data that follows them for the first read.
    pub(super) fn process_handshake(&mut self) -> Result<(), Error> {
        self.run(Goal::Read(&mut ReadBuf::new(&mut [])))
    }

    /// Whether [`Session::poll_read`] may have something, perhaps only a part of a record.
    pub(crate) fn poll_read_ready(
        &self,
        cx: &mut Context<'_>,
        stream: &TcpStream,
    ) -> Poll<io::Result<()>> {
        if !self.plaintext.is_empty() || self.incoming.has_unprocessed() || self.has_ended {
            return Poll::Ready(Ok(()));
        }
        stream.poll_read_ready(cx)
    }

    /// Received bytes that were not read yet.
    pub(crate) fn unfinished(&self) -> usize {
        self.incoming.len() + self.plaintext.len()
    }

    /// Reads as much application data as has arrived and fits. Reading nothing is the end of the stream.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut TcpStream,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = room.filled().len();
        let rest = put(room, &self.plaintext).len();
        match rest {
            0 => self.plaintext = Bytes::new(),
            _ => self.plaintext.advance(self.plaintext.len() - rest),
        }
        while room.remaining() > 0 && !self.has_ended {
            if self.incoming.has_unprocessed() {
                self.decrypt(room).map_err(io::Error::other)?;
                if !self.outgoing.unsent().is_empty() {
                    // An alert, such as the rejection of a renegotiation, goes out with the next poll.
                    cx.waker().wake_by_ref();
                }
            } else if room.filled().len() > before
                || ready!(self.incoming.poll_receive(cx, stream))? == 0
            {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Encrypts `plaintext` into [`Session::outgoing`].
    pub(crate) fn encrypt(&mut self, plaintext: &[u8]) -> Result<(), Error> {
        self.records_written += plaintext.len().div_ceil(RECORD_BYTES) as u64;
        self.run(Goal::Encrypt(plaintext))
    }

    /// Whether the key nears its limit and the protocol version cannot update it.
    pub(crate) fn is_used_up(&self) -> bool {
        self.records_written >= TLS12_RECORDS_MAX
            && self.connection.protocol_version() == Some(ProtocolVersion::TLSv1_2)
    }

    /// Appends close_notify to [`Session::outgoing`]. After an error that has the fatal alert instead.
    pub(crate) fn close(&mut self) {
        let _ = self.run(Goal::CloseNotify);
    }

    fn decrypt(&mut self, room: &mut ReadBuf<'_>) -> Result<(), Error> {
        let (buffered, filled) = (self.incoming.len(), room.filled().len());
        self.run(Goal::Read(room))?;
        self.control_bytes = if room.filled().len() > filled {
            0
        } else {
            self.control_bytes + buffered - self.incoming.len()
        };
        if self.control_bytes > CONTROL_BYTES_MAX {
            return Err(Error::General(format!(
                "the client sent more than {CONTROL_BYTES_MAX} bytes of TLS records without application data"
            )));
        }
        Ok(())
    }

    fn run(&mut self, mut goal: Goal<'_, '_>) -> Result<(), Error> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        loop {
            match self.step(&mut goal) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => {
                    self.take_alert();
                    return Err(self.failure.insert(error).clone());
                }
            }
        }
    }

    /// Handles one state of `rustls`. Returns whether the goal is reached.
    fn step(&mut self, goal: &mut Goal<'_, '_>) -> Result<bool, Error> {
        let input = match goal {
            Goal::Read(_) => self.incoming.all(),
            Goal::Encrypt(_) | Goal::CloseNotify => self.incoming.retained(),
        };
        let UnbufferedStatus { mut discard, state } = self.connection.process_tls_records(input);
        let mut needs_input = false;
        let is_done = match (state?, goal) {
            (ConnectionState::EncodeTlsData(mut message), _) => {
                encode(&mut message, &mut self.outgoing)?;
                false
            }
            (ConnectionState::TransmitTlsData(message), _) => {
                // The buffer keeps the order of the records, so they count as transmitted.
                message.done();
                false
            }
            (ConnectionState::PeerClosed, _) => {
                self.has_ended = true;
                false
            }
            (ConnectionState::ReadTraffic(mut traffic), Goal::Read(room)) => {
                while let Some(record) = traffic.next_record() {
                    let record = record?;
                    discard += record.discard;
                    let rest = put(room, record.payload);
                    if !rest.is_empty() {
                        self.plaintext = [&self.plaintext, rest].concat().into();
                    }
                }
                room.remaining() == 0
            }
            (ConnectionState::WriteTraffic(mut traffic), Goal::Encrypt(plaintext)) => {
                self.outgoing.append(|room| traffic.encrypt(plaintext, room))?;
                true
            }
            (ConnectionState::WriteTraffic(mut traffic), Goal::CloseNotify) => {
                self.outgoing.append(|room| traffic.queue_close_notify(room))?;
                true
            }
            (
                ConnectionState::WriteTraffic(_) | ConnectionState::BlockedHandshake,
                Goal::Read(_),
            ) => {
                needs_input = true;
                true
            }
            (state, _) => return Err(Error::General(format!("unexpected TLS state {state:?}"))),
        };
        self.incoming.discard(discard);
        if needs_input {
            self.incoming.retain_all();
        }
        Ok(is_done)
    }

    /// Moves the alert that `rustls` queued for an error to [`Session::outgoing`].
    fn take_alert(&mut self) {
        // While it has a record to send, `rustls` returns that and does not look at the input.
        while self.connection.wants_write()
            && let Ok(ConnectionState::EncodeTlsData(mut alert)) =
                self.connection.process_tls_records(&mut []).state
            && encode(&mut alert, &mut self.outgoing).is_ok()
        {}
    }
}

/// Copies as much of `bytes` as fits, and returns the rest.
fn put<'a>(room: &mut ReadBuf<'_>, bytes: &'a [u8]) -> &'a [u8] {
    let (head, rest) = bytes.split_at(bytes.len().min(room.remaining()));
    room.put_slice(head);
    rest
}

fn encode(
    message: &mut EncodeTlsData<'_, ServerConnectionData>,
    outgoing: &mut Outgoing,
) -> Result<(), Error> {
    outgoing.append(|room| match message.encode(room) {
        Ok(count) => Ok(count),
        Err(EncodeError::InsufficientSize(size)) => Err(EncryptError::InsufficientSize(size)),
        Err(EncodeError::AlreadyEncoded) => Ok(0),
    })
}
