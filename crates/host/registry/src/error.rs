//! The errors of the REST API.

/// Confluent's error codes. The first three digits are the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    MalformedBody = 400,
    UnknownPath = 404,
    MethodNotAllowed = 405,
    NotAcceptable = 406,
    SlowBody = 408,
    Incompatible = 409,
    UnsupportedMediaType = 415,
    MissingBody = 422,
    Internal = 500,
    Busy = 503,
    Unauthenticated = 40101,
    Denied = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotFound = 40408,
    ModeNotFound = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
    Store = 50001,
    Timeout = 50002,
}

#[derive(Debug, Clone)]
pub(crate) struct Error {
    pub(crate) code: Code,
    pub(crate) message: String,
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Builds an [`Error`] from the name of a [`Code`] and a format string.
macro_rules! error {
    ($code:ident, $($message:tt)+) => {
        $crate::error::Error { code: $crate::error::Code::$code, message: format!($($message)+) }
    };
}

/// Returns such an error from the function.
macro_rules! fail {
    ($($arguments:tt)+) => { return Err($crate::error::error!($($arguments)+)) };
}
pub(crate) use {error, fail};

impl Code {
    pub(crate) const fn status(self) -> u16 {
        let code = self as u16;
        if code < 1000 { code } else { code / 100 }
    }
}

impl From<ottla_schema::Error> for Error {
    fn from(cause: ottla_schema::Error) -> Self {
        match cause {
            ottla_schema::Error::Late => error!(
                Timeout,
                "the registry ran out of time to parse and compare the schemas; try again, and simplify them if this persists"
            ),
            cause => error!(InvalidSchema, "Invalid schema: {cause}"),
        }
    }
}
