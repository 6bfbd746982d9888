//! The client of Google Cloud Storage, through its XML API.

mod external;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use ottla_config::{GcsConfig, RemoteStorageConfig};
use serde_json::Value;

use self::external::ExternalAccount;
use crate::cloud::credentials::{Attributed, Provider, Reloading, read_file};
use crate::cloud::temporary::{Renewing, parse_json};
use crate::cloud::transport::Transport;
use crate::cloud::upload_search::{Signer, UploadSearch};
use crate::cloud::{Client, Environment, parse_endpoint, require_printable, retry_config};

const DEFAULT_ENDPOINT: &str = "https://storage.googleapis.com";
const CONFIGURED: &str = "the configured credentials";
const FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

pub(crate) fn client(
    gcs: &GcsConfig,
    config: &RemoteStorageConfig,
    environment: &Environment,
) -> Result<Client, String> {
    let mut transport = Transport::new(config.request_timeout, false)?;
    if let Some(endpoint) = &gcs.metadata_endpoint {
        parse_endpoint(endpoint)?;
        transport.google_metadata = Some(endpoint.trim_end_matches('/').to_owned());
    }
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&gcs.bucket)
        // The batch endpoint belongs to the JSON API, which a proxy or an emulator may lack.
        .with_disable_bulk_delete(true)
        .with_retry(retry_config(config))
        .with_http_connector(transport.clone());
    if let Some(endpoint) = &gcs.endpoint {
        parse_endpoint(endpoint)?;
        builder = builder.with_base_url(endpoint);
    }
    let credentials = credentials(builder.clone(), gcs, environment, &transport)?;
    let client =
        builder.with_credentials(credentials).build().map_err(|error| error.to_string())?;
    let signer = Signer::Gcs(Arc::clone(client.credentials()));
    let endpoint = gcs.endpoint.as_deref().unwrap_or(DEFAULT_ENDPOINT);
    let search = UploadSearch::new(endpoint, Some(&gcs.bucket), transport, signer)?;
    let has_default_identity = !config.backend.has_static_credentials()
        && environment.get(FILE_VARIABLE).is_none()
        && gcs.metadata_endpoint.is_none();
    Ok(Client {
        api: Arc::new(client),
        service: endpoint.to_owned(),
        with_checksums: None,
        has_default_identity,
        upload_search: Some(search),
    })
}

fn credentials(
    builder: GoogleCloudStorageBuilder,
    gcs: &GcsConfig,
    environment: &Environment,
    transport: &Transport,
) -> Result<Provider<GcpCredential>, String> {
    if gcs.is_anonymous {
        // An empty token sends no Authorization header.
        return built(builder.with_bearer_token(""), CONFIGURED);
    }
    if let Some(json) = &gcs.credentials_json {
        return from_json(builder, json.expose(), None, transport);
    }
    let (name, path) = if let Some(path) = &gcs.credentials_path {
        ("rsm.config.storage.gcs.credentials.path", path.clone())
    } else if let Some(path) = environment.get(FILE_VARIABLE) {
        (FILE_VARIABLE, path.into())
    } else if let Some(path) = gcloud_file(environment) {
        ("gcloud's application default credentials", path)
    } else {
        return built(
            builder,
            "none are configured, and the application default credentials failed",
        );
    };
    read_file(&path)
        .and_then(|text| from_json(builder, &text, Some(&path), transport))
        .map_err(|cause| format!("{name}: {cause}"))
}

/// Returns gcloud's file. A missing one in `CLOUDSDK_CONFIG` counts if `object_store` would otherwise read the
/// one in the home directory.
fn gcloud_file(environment: &Environment) -> Option<PathBuf> {
    const NAME: &str = "application_default_credentials.json";
    let home =
        environment.get("HOME").map(|home| Path::new(home).join(".config/gcloud").join(NAME));
    let home = home.filter(|path| path.exists());
    let named = environment.get("CLOUDSDK_CONFIG").map(|directory| Path::new(directory).join(NAME));
    named.filter(|path| path.exists() || home.is_some()).or(home)
}

/// `path` is the file that `text` comes from.
fn from_json(
    builder: GoogleCloudStorageBuilder,
    text: &str,
    path: Option<&Path>,
    transport: &Transport,
) -> Result<Provider<GcpCredential>, String> {
    let json = parse_json(text)?;
    let builder = match (json.get("type").and_then(Value::as_str), path) {
        (None, None) => builder.with_bearer_token(parse_token(text)?.bearer),
        (None, Some(path)) => return Ok(Arc::new(Reloading::open(path, parse_token)?)),
        (Some("service_account"), None) => builder.with_service_account_key(text),
        (Some("service_account" | "authorized_user"), Some(path)) => {
            builder.with_application_credentials(path.display().to_string())
        }
        (Some("authorized_user"), None) => {
            return Err("credentials of the type authorized_user must be in a file".to_owned());
        }
        (Some("external_account"), _) => {
            let account = Renewing::new(ExternalAccount::new(&json, transport.clone())?);
            return Ok(Arc::new(Attributed {
                origin: "the external account",
                provider: Some(Arc::new(account)),
            }));
        }
        (Some(other), _) => {
            return Err(format!(
                "the credential type {other:.40} is not supported; use service_account, \
                 external_account or authorized_user"
            ));
        }
    };
    built(builder, CONFIGURED)
}

fn built(
    builder: GoogleCloudStorageBuilder,
    origin: &'static str,
) -> Result<Provider<GcpCredential>, String> {
    let client = builder.build().map_err(|error| error.to_string())?;
    Ok(Arc::new(Attributed { origin, provider: Some(Arc::clone(client.credentials())) }))
}

fn parse_token(text: &str) -> Result<GcpCredential, String> {
    let json = parse_json(text)?;
    let token = json.get("access_token").and_then(Value::as_str);
    let token = token.ok_or("the credentials have neither \"type\" nor \"access_token\"")?;
    require_printable("the access token", token)?;
    Ok(GcpCredential { bearer: token.to_owned() })
}
