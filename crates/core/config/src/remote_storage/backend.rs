//! The object stores of tiered storage, with their addresses and credentials.

use std::fmt;
use std::path::PathBuf;

/// Where remote segments are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backend {
    /// A directory that every broker shares.
    Directory(PathBuf),
    /// Amazon S3 or a compatible server.
    S3(S3Config),
    /// Google Cloud Storage.
    Gcs(GcsConfig),
    /// Azure Blob Storage.
    Azure(AzureConfig),
}

/// A credential. `Debug` hides it, and it has no `Display`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

/// An S3 bucket. Without keys and `credentials_file`, the standard credential chain applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Config {
    /// The name of the bucket.
    pub bucket: String,
    /// The region; `None` leaves it to the environment.
    pub region: Option<String>,
    /// An `http://` or `https://` URL without the bucket and without a trailing slash.
    pub endpoint: Option<String>,
    /// Whether the bucket is in the path or in the host name; `None` lets the client choose.
    pub path_style: Option<bool>,
    /// Set together with `secret_access_key`.
    pub access_key_id: Option<Secret>,
    /// Set together with `access_key_id`.
    pub secret_access_key: Option<Secret>,
    /// Set only with both keys.
    pub session_token: Option<Secret>,
    /// A properties file with the three credentials, which may change while the broker runs;
    /// `S3Config::parse_credentials_file` parses its text. Never set together with keys.
    pub credentials_file: Option<PathBuf>,
    /// The storage class of uploads, such as `STANDARD_IA`; `None` is the bucket's default.
    pub storage_class: Option<String>,
    /// The provider class of the AWS SDK, which selects the source of the credentials.
    pub credentials_provider: Option<String>,
    /// Whether uploads carry a checksum that the server verifies; `None` sends one if the bucket requires it.
    pub checksum: Option<bool>,
    /// Whether any TLS certificate is accepted.
    pub allow_invalid_certificates: bool,
    /// Replaces the URL of the instance metadata service.
    pub metadata_endpoint: Option<String>,
}

/// A Google Cloud Storage bucket. At most one source of credentials is set; with none, the
/// application default credentials apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GcsConfig {
    /// The name of the bucket.
    pub bucket: String,
    /// An `http://` or `https://` URL without a trailing slash.
    pub endpoint: Option<String>,
    /// The text of a credentials file.
    pub credentials_json: Option<Secret>,
    /// A credentials file in one of Google's formats, or JSON with only `access_token`.
    pub credentials_path: Option<PathBuf>,
    /// Whether requests are sent without credentials (`gcs.credentials.default=false`).
    pub is_anonymous: bool,
    /// Replaces the URL of the instance metadata service.
    pub metadata_endpoint: Option<String>,
}

/// An Azure Blob Storage container. A connection string is already split into these fields. At most
/// one of `account_key` and `sas_token` is set; with neither, the standard credential chain applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AzureConfig {
    /// The name of the container.
    pub container: String,
    /// The storage account; `None` leaves it to `endpoint` or the environment.
    pub account: Option<String>,
    /// The account's URL, without the container and without a trailing slash.
    pub endpoint: Option<String>,
    /// The shared key, in base64.
    pub account_key: Option<Secret>,
    /// A shared access signature: a percent-encoded query string without the leading `?`.
    pub sas_token: Option<Secret>,
    /// Replaces the URL of the instance metadata service.
    pub metadata_endpoint: Option<String>,
}

impl Backend {
    /// Whether the store is reachable without the environment's credential chain, which may contact
    /// the instance metadata service.
    #[must_use]
    pub fn has_static_credentials(&self) -> bool {
        match self {
            Self::Directory(_) => true,
            Self::S3(s3) => s3.access_key_id.is_some() || s3.credentials_file.is_some(),
            Self::Gcs(gcs) => {
                gcs.credentials_json.is_some() || gcs.credentials_path.is_some() || gcs.is_anonymous
            }
            Self::Azure(azure) => azure.account_key.is_some() || azure.sas_token.is_some(),
        }
    }
}

/// The store as a URL, without credentials.
impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(root) => write!(f, "{}", root.display()),
            Self::S3(s3) => write!(f, "s3://{}", s3.bucket),
            Self::Gcs(gcs) => write!(f, "gs://{}", gcs.bucket),
            Self::Azure(azure) => write!(f, "az://{}", azure.container),
        }
    }
}

impl Secret {
    /// The credential in plain text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}
