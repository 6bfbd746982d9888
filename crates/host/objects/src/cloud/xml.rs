//! Reads the XML responses that `object_store` does not parse, or parses wrongly.

use futures_util::StreamExt;
use object_store::client::{HttpError, HttpErrorKind, HttpResponseBody};
use quick_xml::Reader;
use quick_xml::events::Event;
use serde::de::DeserializeOwned;

use crate::failure::Failure;

/// The largest response. Azure's pages have up to 5,000 names of 1,024 characters.
const DOCUMENT_BYTES_MAX: usize = 32 << 20;

/// The body of a response. It may contain credentials.
#[derive(Clone)]
pub(super) struct Document(pub(super) String);

impl Document {
    pub(super) async fn read(body: HttpResponseBody) -> Result<Self, HttpError> {
        let (mut bytes, mut chunks) = (Vec::new(), body.bytes_stream());
        while let Some(chunk) = chunks.next().await {
            bytes.extend_from_slice(&chunk?);
            if bytes.len() > DOCUMENT_BYTES_MAX {
                let cause = format!("the response exceeds {DOCUMENT_BYTES_MAX} bytes");
                return Err(HttpError::new_boxed(HttpErrorKind::Decode, cause.into()));
            }
        }
        Ok(Self(String::from_utf8_lossy(&bytes).into_owned()))
    }

    pub(super) fn has_root(&self, name: &str) -> bool {
        let mut reader = Reader::from_str(&self.0);
        loop {
            match reader.read_event() {
                Ok(Event::Start(root) | Event::Empty(root)) => {
                    return root.local_name().as_ref() == name;
                }
                Ok(Event::Eof) | Err(_) => return false,
                Ok(_) => {}
            }
        }
    }

    pub(super) fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        quick_xml::de::from_str(&self.0).map_err(|error| {
            Failure::unavailable(format!("invalid response: {:.200}", error.to_string()))
        })
    }
}
