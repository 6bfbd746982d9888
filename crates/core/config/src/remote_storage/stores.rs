//! Reads the address and the credentials of each kind of store.

use std::path::PathBuf;

use super::backend::{AzureConfig, Backend, GcsConfig, S3Config, Secret};
use super::names::{self, Store};
use super::plugin::{Plugin, shown};
use super::url::{self, Location};
use crate::broker::BrokerConfig;
use crate::error::ConfigError;
use crate::value::trim;
use crate::{keys, properties};

/// The providers of the AWS SDK whose sources the standard credential chain includes.
const AWS_PROVIDERS: [&str; 5] = [
    "DefaultCredentialsProvider",
    "EnvironmentVariableCredentialsProvider",
    "WebIdentityTokenFileCredentialsProvider",
    "ContainerCredentialsProvider",
    "InstanceProfileCredentialsProvider",
];
const AWS_PACKAGE: &str = "software.amazon.awssdk.auth.credentials.";

/// The S3 storage classes whose objects can be read without being restored first.
const STORAGE_CLASSES: [&str; 11] = [
    "STANDARD",
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "OUTPOSTS",
    "GLACIER_IR",
    "SNOW",
    "EXPRESS_ONEZONE",
    "FSX_OPENZFS",
    "FSX_ONTAP",
];

impl S3Config {
    /// Parses the text of `credentials_file` into the three credentials; all other fields have their defaults.
    ///
    /// # Errors
    /// The text is malformed or lacks one of the two keys. The message repeats nothing of it.
    pub fn parse_credentials_file(text: &str) -> Result<Self, String> {
        let all = properties::parse(text).map_err(|_| "expected a properties file".to_owned())?;
        let last = |name: &str| all.iter().rev().find(|property| property.key == name);
        let find = |key: &str| {
            let short = key.strip_prefix("storage.").unwrap_or(key);
            let property = last(&format!("rsm.config.{key}")).or_else(|| last(short))?;
            Some(trim(&property.value)).filter(|text| !text.is_empty()).map(Secret::from)
        };
        let require = |key: &str| find(key).ok_or_else(|| format!("rsm.config.{key} is not set"));
        Ok(Self {
            access_key_id: Some(require(names::AWS_KEY_ID)?),
            secret_access_key: Some(require(names::AWS_SECRET_KEY)?),
            session_token: find(names::AWS_SESSION_TOKEN),
            ..Self::default()
        })
    }
}

pub(super) fn backend(
    config: &BrokerConfig,
    plugin: &Plugin<'_>,
    location: &Location,
) -> Result<Backend, ConfigError> {
    let (name, metadata_endpoint) = (location.name.clone(), metadata_endpoint(config)?);
    Ok(match location.store {
        Store::Directory => Backend::Directory(name.into()),
        Store::S3 => Backend::S3(S3Config { bucket: name, metadata_endpoint, ..s3(plugin)? }),
        Store::Gcs => Backend::Gcs(GcsConfig { bucket: name, metadata_endpoint, ..gcs(plugin)? }),
        Store::Azure => {
            Backend::Azure(AzureConfig { container: name, metadata_endpoint, ..azure(plugin)? })
        }
    })
}

pub(super) fn metadata_endpoint(config: &BrokerConfig) -> Result<Option<String>, ConfigError> {
    let text = config.get(keys::OTTLA_REMOTE_STORAGE_METADATA_ENDPOINT);
    if text.is_empty() {
        return Ok(None);
    }
    url::endpoint(text).map(Some).ok_or_else(|| ConfigError::Value {
        key: "ottla.remote.storage.metadata.endpoint".to_owned(),
        value: shown(text),
        allowed: url::ENDPOINT_RULE.to_owned(),
    })
}

fn s3(plugin: &Plugin<'_>) -> Result<S3Config, ConfigError> {
    use names::{AWS_KEY_ID, AWS_PROVIDER, AWS_SECRET_KEY, AWS_SESSION_TOKEN};
    const FILE: &str = "storage.aws.credentials.file";
    const CLASS: &str = "storage.s3.storage.class";
    const REGION: &str = "storage.s3.region";
    plugin.requires(AWS_KEY_ID, AWS_SECRET_KEY)?;
    plugin.requires(AWS_SECRET_KEY, AWS_KEY_ID)?;
    plugin.requires(AWS_SESSION_TOKEN, AWS_KEY_ID)?;
    plugin.at_most_one(&[AWS_KEY_ID, FILE, AWS_PROVIDER])?;
    let is_standard = |class: &str| {
        class.strip_prefix(AWS_PACKAGE).is_some_and(|name| AWS_PROVIDERS.contains(&name))
    };
    if plugin.text(AWS_PROVIDER).is_some_and(|class| !is_standard(class)) {
        let allowed = format!(
            "Java classes cannot be loaded, and ignoring this one could change the broker's \
             identity. Remove the setting to use the environment, a web identity token, or the role \
             of the container or instance; or set {}",
            plugin.name(FILE)
        );
        return Err(plugin.invalid(AWS_PROVIDER, allowed));
    }
    let storage_class = plugin.text(CLASS);
    if storage_class.is_some_and(|class| !STORAGE_CLASSES.contains(&class)) {
        let all = STORAGE_CLASSES.join(", ");
        return Err(
            plugin.invalid(CLASS, format!("must be a class that is readable at once: {all}"))
        );
    }
    let region = plugin.text(REGION);
    if region.is_some_and(|region| !url::is_valid_bucket(region)) {
        return Err(plugin.invalid(REGION, "expected the name of a region, such as us-east-1"));
    }
    let checks_certificates = plugin.flag("storage.aws.certificate.check.enabled")?;
    Ok(S3Config {
        region: region.map(str::to_owned),
        endpoint: plugin.endpoint("storage.s3.endpoint.url")?,
        path_style: plugin.flag("storage.s3.path.style.access.enabled")?,
        access_key_id: plugin.secret(AWS_KEY_ID)?,
        secret_access_key: plugin.secret(AWS_SECRET_KEY)?,
        session_token: plugin.secret(AWS_SESSION_TOKEN)?,
        credentials_file: plugin.text(FILE).map(PathBuf::from),
        storage_class: storage_class.map(str::to_owned),
        checksum: plugin.flag("storage.aws.checksum.check.enabled")?,
        credentials_provider: plugin.text(AWS_PROVIDER).map(str::to_owned),
        allow_invalid_certificates: checks_certificates == Some(false),
        ..S3Config::default()
    })
}

fn gcs(plugin: &Plugin<'_>) -> Result<GcsConfig, ConfigError> {
    const DEFAULT: &str = "storage.gcs.credentials.default";
    const PATH: &str = "storage.gcs.credentials.path";
    plugin.at_most_one(&[DEFAULT, names::GCS_JSON, PATH])?;
    Ok(GcsConfig {
        endpoint: plugin.endpoint("storage.gcs.endpoint.url")?,
        credentials_json: plugin.secret(names::GCS_JSON)?,
        credentials_path: plugin.text(PATH).map(PathBuf::from),
        is_anonymous: plugin.flag(DEFAULT)? == Some(false),
        ..GcsConfig::default()
    })
}

fn azure(plugin: &Plugin<'_>) -> Result<AzureConfig, ConfigError> {
    use names::{AZURE_CONNECTION, AZURE_KEY, AZURE_SAS};
    const ACCOUNT: &str = "storage.azure.account.name";
    const ENDPOINT: &str = "storage.azure.endpoint.url";
    if let Some(text) = plugin.secret(AZURE_CONNECTION)? {
        for key in [ACCOUNT, AZURE_KEY, AZURE_SAS, ENDPOINT] {
            plugin.at_most_one(&[AZURE_CONNECTION, key])?;
        }
        return connection_string(text.expose())
            .map_err(|why| plugin.invalid(AZURE_CONNECTION, why));
    }
    plugin.requires(AZURE_KEY, ACCOUNT)?;
    let account = plugin.text(ACCOUNT);
    if account.is_some_and(|account| !url::is_valid_bucket(account)) {
        return Err(plugin.invalid(ACCOUNT, "expected the name of a storage account"));
    }
    let account_key = plugin.secret(AZURE_KEY)?;
    let sas_token = plugin.secret(AZURE_SAS)?;
    // As in the plug-in, the key takes precedence.
    let sas_token = if account_key.is_some() { None } else { sas_token };
    Ok(AzureConfig {
        account: account.map(str::to_owned),
        endpoint: plugin.endpoint(ENDPOINT)?,
        account_key,
        sas_token: sas_token.map(|token| signature(token.expose())),
        ..AzureConfig::default()
    })
}

/// Parses the `NAME=VALUE;...` of an Azure storage account. An error repeats nothing of it.
pub(super) fn connection_string(text: &str) -> Result<AzureConfig, &'static str> {
    let parts = text.split(';').map(trim).filter(|part| !part.is_empty());
    let pairs: Option<Vec<(&str, &str)>> = parts.map(|part| part.split_once('=')).collect();
    let pairs = pairs.ok_or("expected NAME=VALUE pairs separated by semicolons")?;
    let find = |name: &str| {
        let pair = pairs.iter().rev().find(|(key, _)| key.eq_ignore_ascii_case(name));
        pair.map(|(_, value)| *value).filter(|value| !value.is_empty())
    };
    if find("UseDevelopmentStorage").is_some() {
        return Err(
            "UseDevelopmentStorage is not supported; set BlobEndpoint, AccountName and AccountKey",
        );
    }
    let account = find("AccountName");
    if account.is_some_and(|account| !url::is_valid_bucket(account)) {
        return Err("AccountName is not the name of a storage account");
    }
    let endpoint = match (find("BlobEndpoint"), account) {
        (Some(endpoint), _) => endpoint.to_owned(),
        (None, Some(account)) => format!(
            "{}://{account}.blob.{}",
            find("DefaultEndpointsProtocol").unwrap_or("https"),
            find("EndpointSuffix").unwrap_or("core.windows.net")
        ),
        (None, None) => return Err("expected AccountName or BlobEndpoint"),
    };
    let endpoint =
        url::endpoint(&endpoint).ok_or("the endpoint is not a plain HTTP or HTTPS URL")?;
    let (account_key, sas_token) = match (find("AccountKey"), find("SharedAccessSignature")) {
        (Some(key), None) if account.is_some() => (Some(Secret::from(key)), None),
        (None, Some(token)) => (None, Some(signature(token))),
        _ => return Err("expected either AccountName and AccountKey, or SharedAccessSignature"),
    };
    Ok(AzureConfig {
        account: account.map(str::to_owned),
        endpoint: Some(endpoint),
        account_key,
        sas_token,
        ..AzureConfig::default()
    })
}

fn signature(token: &str) -> Secret {
    Secret::from(token.trim_start_matches('?'))
}
