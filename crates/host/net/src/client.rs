//! A small client: it sends and receives frames without interpreting them.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Read from the socket at a time: a response with a batch of 16 KiB, and its size, takes one system call.
const READ_BYTES: usize = 20 << 10;

/// The read size with TLS; `rustls` itself reads only 4 KiB at a time.
const TLS_READ_BYTES: usize = 64 << 10;

/// A reused buffer is freed after this many consecutive responses that would fit in an eighth of it.
const SMALL_FRAMES_MAX: u32 = 64;

/// The timeouts, size limit and TLS settings of a client.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Time for the connection to be made.
    pub connect_timeout: Duration,
    /// Time for one send, and for one response. [`Duration::MAX`] sets no timer.
    pub request_timeout: Duration,
    /// The largest response accepted, in bytes.
    pub response_bytes_max: u32,
    /// The TLS configuration; `None` for a plaintext connection.
    pub tls: Option<Arc<rustls::ClientConfig>>,
}

/// Why a client failed. After an error the connection is not usable.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be established.
    #[error("failed to connect to {address}: {error}")]
    Connect {
        /// `host:port` as given.
        address: String,
        /// The socket or TLS error.
        error: io::Error,
    },
    /// The request could not be sent or the response not received.
    #[error("connection to {address} failed: {error}")]
    Io {
        /// `host:port` as given.
        address: String,
        /// The socket error; `UnexpectedEof` if the peer closed the connection.
        error: io::Error,
    },
    /// No response in time.
    #[error("no response from {address} within {after:?}")]
    Timeout {
        /// `host:port` as given.
        address: String,
        /// The time allowed.
        after: Duration,
    },
    /// The request or response is larger than allowed, or its size is negative.
    #[error(
        "the size of a frame to or from {address} is {size} bytes, which is not between 0 and \
         {max}"
    )]
    FrameSize {
        /// `host:port` as given.
        address: String,
        /// The size.
        size: i64,
        /// The largest allowed.
        max: u32,
    },
}

/// A connection to a broker.
#[derive(Debug)]
pub struct Client {
    stream: Stream,
    address: String,
    options: ClientOptions,
    buffer: Option<ReusedBuffer>,
}

/// The allocation of the previous response. Reusing it saves the page faults of a new one.
#[derive(Debug, Default)]
struct ReusedBuffer {
    spare: BytesMut,
    capacity: usize,
    small_frames: u32,
}

impl ReusedBuffer {
    /// Returns an empty buffer for `len` bytes. It is new if the previous response is still in use.
    fn take(&mut self, len: usize) -> BytesMut {
        self.small_frames = if len <= self.capacity / 8 { self.small_frames + 1 } else { 0 };
        let mut spare = std::mem::take(&mut self.spare);
        if self.small_frames <= SMALL_FRAMES_MAX
            && len <= self.capacity
            && spare.try_reclaim(self.capacity)
        {
            return spare;
        }
        // The slack lets a slightly larger response fit.
        (self.capacity, self.small_frames) = ((len + len / 8).max(READ_BYTES), 0);
        BytesMut::with_capacity(self.capacity)
    }
}

#[derive(Debug)]
enum Stream {
    Plain(BufReader<TcpStream>),
    Tls(Box<TlsStream<BufReader<TcpStream>>>),
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            response_bytes_max: 100 << 20,
            tls: None,
        }
    }
}

impl Client {
    /// Connects; all addresses of `host` are tried.
    ///
    /// # Errors
    /// [`ClientError::Connect`].
    pub async fn connect(
        host: &str,
        port: u16,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        let look_up =
            async { Ok(tokio::net::lookup_host((host, port)).await?.collect::<Vec<_>>()) };
        Self::connect_by(look_up, host, port, options).await
    }

    /// Like [`Client::connect`], with the addresses of `host` from `look_up`.
    ///
    /// # Errors
    /// [`ClientError::Connect`].
    pub async fn connect_by(
        look_up: impl Future<Output = io::Result<Vec<SocketAddr>>>,
        host: &str,
        port: u16,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        let address =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let connect = async {
            let stream = TcpStream::connect(&*look_up.await?).await?;
            stream.set_nodelay(true)?;
            match &options.tls {
                Some(config) => handshake(stream, host, Arc::clone(config)).await,
                None => Ok(Stream::Plain(BufReader::with_capacity(READ_BYTES, stream))),
            }
        };
        let connected = timeout(options.connect_timeout, connect).await;
        let result = connected.unwrap_or_else(|_| {
            let message = format!("timed out after {:?}", options.connect_timeout);
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        });
        match result {
            Ok(stream) => Ok(Self { stream, address, options, buffer: None }),
            Err(error) => Err(ClientError::Connect { address, error }),
        }
    }

    /// Reads each response into the memory of the previous one, once the caller has dropped that. The client then
    /// allocates a response's announced size at once, so use this only with a trusted peer.
    pub fn reuse_buffer(&mut self) {
        self.buffer.get_or_insert_default();
    }

    /// The address that the connection leads to; `None` if it is closed.
    #[must_use]
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.socket().peer_addr().ok()
    }

    /// Whether the peer has closed the connection. Call it only while no response is expected: any input then counts
    /// as the end, because TLS announces that with a record.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        let peeked =
            socket2::SockRef::from(self.socket()).peek(&mut [std::mem::MaybeUninit::uninit()]);
        !peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    fn socket(&self) -> &TcpStream {
        match &self.stream {
            Stream::Plain(stream) => stream.get_ref(),
            Stream::Tls(stream) => stream.get_ref().0.get_ref(),
        }
    }

    /// Resets the connection and discards unsent bytes. After an ordinary close the kernel keeps retransmitting them,
    /// and would deliver a request long after its sender gave up.
    pub fn abort(self) {
        // It fails only on a socket that is closed already.
        let _ = socket2::SockRef::from(self.socket()).set_linger(Some(Duration::ZERO));
    }

    /// Sends one request, given without its size, and waits for one response.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn request(&mut self, frame: &[u8]) -> Result<Bytes, ClientError> {
        self.send(frame).await?;
        self.receive().await
    }

    /// Sends one request, given without its size. Responses come in the order of the requests.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn send(&mut self, frame: &[u8]) -> Result<(), ClientError> {
        let max = i32::MAX as u32;
        let Ok(size) = i32::try_from(frame.len()) else {
            return Err(self.bad_size(frame.len() as i64, max));
        };
        let size = size.to_be_bytes();
        let after = self.options.request_timeout;
        let send = async {
            match &mut self.stream {
                Stream::Plain(stream) => write_all(stream, &size, frame).await,
                Stream::Tls(stream) => write_all(stream, &size, frame).await,
            }
        };
        let sent = within(after, pin!(send)).await;
        self.checked(sent, after)
    }

    /// Waits for one response and returns it without its size.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn receive(&mut self) -> Result<Bytes, ClientError> {
        let after = self.options.request_timeout;
        let max = self.options.response_bytes_max;
        let receive = async {
            match &mut self.stream {
                Stream::Plain(stream) => read_frame(stream, max, self.buffer.as_mut()).await,
                Stream::Tls(stream) => read_frame(stream, max, self.buffer.as_mut()).await,
            }
        };
        let read = within(after, pin!(receive)).await;
        self.checked(read, after)?.map_err(|size| self.bad_size(size.into(), max))
    }

    fn bad_size(&self, size: i64, max: u32) -> ClientError {
        ClientError::FrameSize { address: self.address.clone(), size, max }
    }

    fn checked<T>(
        &self,
        result: Result<io::Result<T>, Elapsed>,
        after: Duration,
    ) -> Result<T, ClientError> {
        let address = || self.address.clone();
        match result {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(ClientError::Io { address: address(), error }),
            Err(_) => Err(ClientError::Timeout { address: address(), after }),
        }
    }
}

/// Like [`timeout`], but without a timer if there is no limit.
async fn within<F: Future>(limit: Duration, work: Pin<&mut F>) -> Result<F::Output, Elapsed> {
    if limit == Duration::MAX { Ok(work.await) } else { timeout(limit, work).await }
}

/// The certificate has to be that of `host`, unless the configuration says otherwise.
async fn handshake(
    stream: TcpStream,
    host: &str,
    config: Arc<rustls::ClientConfig>,
) -> io::Result<Stream> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = BufReader::with_capacity(TLS_READ_BYTES, stream);
    let connected = TlsConnector::from(config).connect(name, stream).await;
    connected.map(|stream| Stream::Tls(Box::new(stream)))
}

async fn write_all(
    stream: &mut (impl AsyncWrite + Unpin),
    size: &[u8],
    frame: &[u8],
) -> io::Result<()> {
    let mut slices = [IoSlice::new(size), IoSlice::new(frame)];
    let mut rest = slices.as_mut_slice();
    while rest.iter().any(|slice| !slice.is_empty()) {
        let sent = stream.write_vectored(rest).await?;
        if sent == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut rest, sent);
    }
    // TLS may hold back what the socket did not accept at once.
    stream.flush().await
}

/// Reads one frame; the inner error is a size that is not allowed. A new buffer grows as bytes arrive.
async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    max: u32,
    mut reused: Option<&mut ReusedBuffer>,
) -> io::Result<Result<Bytes, i32>> {
    let size = stream.read_i32().await?;
    let len = match u32::try_from(size) {
        Ok(len) if len <= max => len as usize,
        _ => return Ok(Err(size)),
    };
    let mut frame = match &mut reused {
        Some(reused) => reused.take(len),
        None => BytesMut::with_capacity(len.min(1 << 20)),
    };
    while frame.len() < len {
        let rest = (len - frame.len()) as u64;
        if (&mut *stream).take(rest).read_buf(&mut frame).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let Some(reused) = reused else { return Ok(Ok(frame.freeze())) };
    let response = frame.split().freeze();
    reused.spare = frame;
    Ok(Ok(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(reused: &mut ReusedBuffer, len: usize, fill: u8) -> Bytes {
        let wire = [&u32::try_from(len).unwrap().to_be_bytes()[..], &vec![fill; len]].concat();
        read_frame(&mut &wire[..], u32::MAX, Some(reused)).await.unwrap().unwrap()
    }

    #[tokio::test]
    async fn a_buffer_is_reused_once_its_response_is_dropped_and_freed_when_responses_shrink() {
        let mut reused = ReusedBuffer::default();
        let first = read(&mut reused, 1 << 20, 1).await;
        let second = read(&mut reused, 1 << 20, 2).await;
        assert!(first.iter().all(|byte| *byte == 1), "a response in use is not overwritten");
        let address = second.as_ptr();
        drop(second);
        for _ in 0..SMALL_FRAMES_MAX {
            let small = read(&mut reused, 3, 3).await;
            assert_eq!((small.as_ptr(), &small[..]), (address, &[3; 3][..]));
        }
        read(&mut reused, 3, 3).await;
        assert_eq!(reused.capacity, READ_BYTES);
    }
}
