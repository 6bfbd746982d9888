//! The client's error type, with messages that say what failed and what to do.

use std::{fmt, io};

use ottla_net::client::ClientError;
use ottla_protocol::ErrorCode;

use crate::advice::OTTLA;
use crate::auth::tls;

/// The result of a client operation.
pub type Outcome<T = ()> = Result<T, Failure>;

/// Why an operation failed.
#[derive(Debug)]
pub enum Failure {
    /// A general failure, such as an invalid file or a failed check.
    Failed(String),
    /// The arguments are invalid or contradict each other.
    Usage(String),
    /// Authentication failed, or the client and the server use different security protocols.
    Access(String),
    /// No broker could be reached, or none responded in time.
    Unreachable(String),
    /// The named topic, group, broker or file does not exist.
    NotFound(String),
    /// A broker responded with an error code.
    Refused(ApiError),
    /// The reader closed the output, as `head` does.
    OutputClosed,
    /// A signal with this number interrupted the operation.
    Signal(u8),
}

/// An error code from a response, with its context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    /// The request or resource that the error is about; it starts the message.
    pub what: String,
    /// The error code's wire value.
    pub code: i16,
    /// The error message from the response.
    pub message: Option<String>,
}

impl Failure {
    /// Whether the failure means that a resource does not exist.
    pub fn is_not_found(&self) -> bool {
        let codes = [
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::UnknownTopicId,
            ErrorCode::GroupIdNotFound,
            ErrorCode::TransactionalIdNotFound,
            ErrorCode::ResourceNotFound,
            ErrorCode::BrokerIdNotRegistered,
        ];
        matches!(self, Self::NotFound(_)) || self.code().is_some_and(|code| codes.contains(&code))
    }

    /// The error code, if this is an error response with a known code.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(error) => error.error_code(),
            _ => None,
        }
    }
}

/// The failure for a response that lacks the result of a requested item.
pub(crate) fn no_result(what: impl fmt::Display) -> Failure {
    Failure::Failed(format!(
        "the broker returned no result for {what}; check whether the change was made"
    ))
}

/// The same for a request that changes nothing.
pub(crate) fn no_description(what: impl fmt::Display) -> Failure {
    Failure::Failed(format!(
        "the broker returned no result for {what}; try again, and check any proxy in between"
    ))
}

impl ApiError {
    /// The error code, if this release knows it.
    pub fn error_code(&self) -> Option<ErrorCode> {
        ErrorCode::from_code(self.code)
    }

    /// The broker's error message or, without one, the name of the error code.
    pub fn message_with_fallback(&self) -> String {
        if let Some(message) = &self.message
            && !message.is_empty()
        {
            return message.clone();
        }
        match ErrorCode::from_code(self.code) {
            Some(code) => code.name().to_owned(),
            None => format!("error {}", self.code),
        }
    }

    /// The remedy to suggest for this error code, if there is one.
    fn advice(&self) -> Option<String> {
        Some(match self.error_code()? {
            ErrorCode::UnknownTopicOrPartition => {
                format!("run `{OTTLA} topic list` to see the topics")
            }
            ErrorCode::GroupIdNotFound => format!("run `{OTTLA} group list` to see the groups"),
            ErrorCode::TransactionalIdNotFound => {
                format!("run `{OTTLA} txn list` to see the transactions")
            }
            ErrorCode::NonEmptyGroup => {
                format!("stop the group's members first; `{OTTLA} group describe` lists them")
            }
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => {
                "the group has active members; stop them first".to_owned()
            }
            ErrorCode::UnsupportedVersion => {
                format!("`{OTTLA} cluster info` shows the broker's features")
            }
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
            | ErrorCode::DelegationTokenAuthorizationFailed => {
                format!(
                    "run `{OTTLA} acl why` as an administrator to see which ACL is missing or denies \
                 access"
                )
            }
            ErrorCode::SecurityDisabled => {
                "to enable ACLs, set authorizer.class.name in the broker configuration".to_owned()
            }
            _ => return None,
        })
    }
}

/// Turns a nonzero error code into an error whose message starts with `what`.
///
/// # Errors
/// [`Failure::Refused`].
pub fn check(what: impl fmt::Display, code: i16, message: Option<&str>) -> Outcome {
    if code == 0 {
        return Ok(());
    }
    let message = message.map(str::to_owned);
    Err(Failure::Refused(ApiError { what: what.to_string(), code, message }))
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(text)
            | Self::Usage(text)
            | Self::Access(text)
            | Self::Unreachable(text)
            | Self::NotFound(text) => f.write_str(text),
            Self::Refused(error) => error.fmt(f),
            Self::OutputClosed => f.write_str("the output was closed"),
            Self::Signal(number) => write!(f, "interrupted by signal {number}"),
        }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.what)?;
        match (self.error_code(), &self.message) {
            (Some(code), Some(message)) if !message.is_empty() => {
                write!(f, "{} ({})", message.trim_end_matches('.'), code.name())?;
            }
            _ => f.write_str(&self.message_with_fallback())?,
        }
        self.advice().map_or(Ok(()), |advice| write!(f, "; {advice}"))
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match &error {
            ClientError::FrameSize { address, size, .. } => match size_as_text(*size) {
                // A TLS alert: the server expected a handshake.
                Some([0x15, 3, ..]) => Self::Access(format!(
                    "{address} requires TLS; set security.protocol=SSL, or SASL_SSL for SASL \
                     authentication, in the client configuration"
                )),
                Some([b'H', b'T', b'T', b'P']) => Self::Unreachable(format!(
                    "{address} is a web server, not a Kafka listener; use the broker's port"
                )),
                _ => Self::Unreachable(error.to_string()),
            },
            ClientError::Connect { address, error: why }
            | ClientError::Io { address, error: why } => match tls::describe_error(why) {
                Some(what) => Self::Access(format!("{address}: {what}")),
                None => Self::Unreachable(error.to_string()),
            },
            ClientError::Timeout { .. } => Self::Unreachable(error.to_string()),
        }
    }
}

/// The first four bytes of a response, which were misread as its size.
fn size_as_text(size: i64) -> Option<[u8; 4]> {
    i32::try_from(size).ok().map(i32::to_be_bytes)
}

/// Converts any error to a [`Failure::Failed`] with its message.
pub fn failed(error: impl fmt::Display) -> Failure {
    Failure::Failed(error.to_string())
}

/// Converts an I/O error on a file; a missing file becomes [`Failure::NotFound`].
pub fn file_error(path: &std::path::Path, error: &io::Error) -> Failure {
    let text = format!("{}: {error}", path.display());
    match error.kind() {
        io::ErrorKind::NotFound => Failure::NotFound(text),
        _ => Failure::Failed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_with_another_protocol_is_diagnosed() {
        let of = |bytes: [u8; 4]| {
            let (address, size) = ("h:1".to_owned(), i32::from_be_bytes(bytes).into());
            Failure::from(ClientError::FrameSize { address, size, max: 1 << 20 })
        };
        let tls = of([0x15, 3, 3, 0]);
        assert!(
            matches!(&tls, Failure::Access(text) if text.starts_with("h:1 requires TLS")),
            "{tls}"
        );
        let web = of(*b"HTTP");
        assert!(
            matches!(&web, Failure::Unreachable(text) if text.contains("a web server")),
            "{web}"
        );
        assert!(matches!(of([0x7f, 0, 0, 0]), Failure::Unreachable(_)));
    }

    #[test]
    fn an_api_error_has_context_cause_and_advice() {
        let error = check("topic t", 3, None).unwrap_err();
        let want = "topic t: UNKNOWN_TOPIC_OR_PARTITION; run `ottla topic list` to see the topics";
        assert_eq!(error.to_string(), want);
        let error = check("topic t", 40, Some("Unknown topic config name: x.")).unwrap_err();
        assert_eq!(error.to_string(), "topic t: Unknown topic config name: x (INVALID_CONFIG)");
        assert_eq!(check("x", 9999, None).unwrap_err().to_string(), "x: error 9999");
        for (code, want) in [(29, "`ottla acl why`"), (54, "authorizer.class.name")] {
            let error = check("x", code, None).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
    }
}
