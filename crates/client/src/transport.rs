//! Ways to brokers other than sockets of this client.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::pin::Pin;

use bytes::Bytes;
use ottla_net::client::{Client, ClientError};

use crate::Address;
use crate::failure::{Failure, Outcome};

/// The answer to a request, without its size.
pub type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Outcome<Bytes>> + Send + 'a>>;

/// Takes requests to one broker and brings the answers.
pub trait Transport: Debug + Send {
    /// Has a frame, given without its size, answered.
    fn request(&mut self, frame: Bytes) -> ResponseFuture<'_>;
}

/// Finds the way to a broker.
pub trait Connector: Debug + Send + Sync {
    /// The way to the broker that is told to clients by this address.
    fn dial(&self, address: &Address) -> Box<dyn Transport>;
}

/// What a connection is made of.
#[derive(Debug)]
pub(crate) enum Link {
    Socket(Client),
    /// With the requests that were sent and whose answers nobody wanted yet.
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
