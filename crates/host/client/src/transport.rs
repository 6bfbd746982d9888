//! Custom transports, which replace TCP connections; the console uses one to reach its node in-process.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::pin::Pin;

use bytes::Bytes;
use ottla_net::client::{Client, ClientError};

use crate::Address;
use crate::failure::{Failure, Outcome};

/// A future of a response frame without its size prefix.
pub type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Outcome<Bytes>> + Send + 'a>>;

/// Carries requests to one broker and returns the responses.
pub trait Transport: Debug + Send {
    /// Sends a request frame without its size prefix, and returns the response frame.
    fn request(&mut self, frame: Bytes) -> ResponseFuture<'_>;
}

/// Opens transports to brokers.
pub trait Connector: Debug + Send + Sync {
    /// Opens a transport to the broker that advertises this address.
    fn dial(&self, address: &Address) -> Box<dyn Transport>;
}

/// The socket or custom transport under a connection.
#[derive(Debug)]
pub(crate) enum Link {
    Socket(Client),
    /// A custom transport and its queued requests. A request is sent only when the caller reads its response.
    Custom(Box<dyn Transport>, VecDeque<Bytes>),
}

impl Link {
    pub(crate) async fn send(&mut self, frame: &[u8]) -> Result<(), ClientError> {
        match self {
            Self::Socket(client) => client.send(frame).await,
            Self::Custom(_, sent) => {
                sent.push_back(Bytes::copy_from_slice(frame));
                Ok(())
            }
        }
    }

    pub(crate) async fn receive(&mut self) -> Outcome<Bytes> {
        match self {
            Self::Socket(client) => Ok(client.receive().await?),
            Self::Custom(transport, sent) => match sent.pop_front() {
                Some(frame) => transport.request(frame).await,
                None => Err(Failure::Failed("no request is in flight".to_owned())),
            },
        }
    }
}
