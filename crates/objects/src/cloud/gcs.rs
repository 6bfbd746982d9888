//! The client of Google Cloud Storage, through its XML API.

use std::path::Path;
use std::sync::Arc;

use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use ottla_config::{GcsConfig, RemoteStorageConfig};
use serde_json::Value;

use crate::cloud::credentials::{Attributed, Provider, Reloading, read_file};
use crate::cloud::transport::Transport;
use crate::cloud::upload_search::{Signer, UploadSearch};
use crate::cloud::{Client, Environment, parse_endpoint, require_printable, retry_config};

const DEFAULT_ENDPOINT: &str = "https://storage.googleapis.com";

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
        .with_retry(retry_config(config))
        .with_http_connector(transport.clone());
    if let Some(endpoint) = &gcs.endpoint {
        parse_endpoint(endpoint)?;
        builder = builder.with_base_url(endpoint);
    }
    let credentials = credentials(builder.clone(), gcs, environment)?;
    let client =
        builder.with_credentials(credentials).build().map_err(|error| error.to_string())?;
    let signer = Signer::Gcs(Arc::clone(client.credentials()));
    let endpoint = gcs.endpoint.as_deref().unwrap_or(DEFAULT_ENDPOINT);
    let search = UploadSearch::new(endpoint, Some(&gcs.bucket), transport, signer)?;
    Ok(Client { api: Arc::new(client), upload_search: Some(search) })
}

fn credentials(
    builder: GoogleCloudStorageBuilder,
    gcs: &GcsConfig,
    environment: &Environment,
) -> Result<Provider<GcpCredential>, String> {
    let default_path = environment.get("GOOGLE_APPLICATION_CREDENTIALS").map(Path::new);
    let mut origin = "the configured credentials";
    let builder = if gcs.is_anonymous {
        // An empty token sends no Authorization header.
        builder.with_bearer_token("")
    } else if let Some(json) = &gcs.credentials_json {
        match parse_json(json.expose())?.get("type").and_then(Value::as_str) {
            None => builder.with_bearer_token(parse_token(json.expose())?.bearer),
            Some("service_account") => builder.with_service_account_key(json.expose()),
            Some(_) => {
                return Err("the credentials in the configuration must be a service account's \
                            key or an access token; put a user's credentials in a file"
                    .to_owned());
            }
        }
    } else if let Some(path) = gcs.credentials_path.as_deref().or(default_path) {
        if parse_json(&read_file(path)?)?.get("type").is_none() {
            return Ok(Arc::new(Reloading::open(path, parse_token)?));
        }
        builder.with_application_credentials(path.display().to_string())
    } else {
        origin = "none are configured, and the application default credentials failed";
        builder
    };
    let client = builder.build().map_err(|error| error.to_string())?;
    Ok(Arc::new(Attributed { origin, provider: Some(Arc::clone(client.credentials())) }))
}

fn parse_json(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|error| format!("the credentials are not JSON: {error}"))
}

fn parse_token(text: &str) -> Result<GcpCredential, String> {
    let json = parse_json(text)?;
    let token = json.get("access_token").and_then(Value::as_str);
    let token = token.ok_or("the credentials have neither \"type\" nor \"access_token\"")?;
    require_printable("the access token", token)?;
    Ok(GcpCredential { bearer: token.to_owned() })
}
