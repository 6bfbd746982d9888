//! The client of Azure Blob Storage.

use std::sync::Arc;

use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};
use ottla_config::{AzureConfig, RemoteStorageConfig};
use reqwest::Url;

use crate::cloud::credentials::Attributed;
use crate::cloud::transport::Transport;
use crate::cloud::{Client, Environment, parse_endpoint, require_printable, retry_config};

/// The variables of the standard credential chain.
const CHAIN_VARIABLES: [(&str, Key); 10] = [
    ("AZURE_STORAGE_KEY", Key::AccessKey),
    ("AZURE_STORAGE_ACCOUNT_KEY", Key::AccessKey),
    ("AZURE_STORAGE_SAS_TOKEN", Key::SasKey),
    ("AZURE_TENANT_ID", Key::AuthorityId),
    ("AZURE_CLIENT_ID", Key::ClientId),
    ("AZURE_CLIENT_SECRET", Key::ClientSecret),
    ("AZURE_FEDERATED_TOKEN_FILE", Key::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", Key::AuthorityHost),
    ("AZURE_MSI_RESOURCE_ID", Key::MsiResourceId),
    ("IDENTITY_ENDPOINT", Key::MsiEndpoint),
];

/// The variables that are credentials by themselves.
const KEYS: [&str; 3] =
    ["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_SAS_TOKEN"];

/// The variables that authenticate an application.
const SECRETS: [&str; 2] = ["AZURE_CLIENT_SECRET", "AZURE_FEDERATED_TOKEN_FILE"];

/// The variables of the sources that are not implemented.
const UNSUPPORTED: [&str; 5] = [
    "AZURE_STORAGE_CONNECTION_STRING",
    "AZURE_CLIENT_CERTIFICATE_PATH",
    "AZURE_PASSWORD",
    "IDENTITY_SERVER_THUMBPRINT",
    "IMDS_ENDPOINT",
];

pub(crate) fn client(
    azure: &AzureConfig,
    config: &RemoteStorageConfig,
    environment: &Environment,
) -> Result<Client, String> {
    let url = azure.endpoint.as_deref().map(parse_endpoint).transpose()?;
    let account = azure
        .account
        .as_deref()
        .or_else(|| url.as_ref().and_then(account_of))
        .or_else(|| environment.get("AZURE_STORAGE_ACCOUNT_NAME"))
        .or_else(|| environment.get("AZURE_STORAGE_ACCOUNT"))
        .ok_or("the storage account is unknown; set its name or its endpoint")?;
    require_printable("the storage account's name", account)?;
    let allow_invalid_certificates = false;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(&azure.container)
        .with_retry(retry_config(config))
        .with_http_connector(Transport::new(config.request_timeout, allow_invalid_certificates)?);
    if let Some(endpoint) = &azure.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    let builder = match (&azure.account_key, &azure.sas_token) {
        (Some(key), _) => builder.with_access_key(key.expose()),
        (None, Some(token)) => builder.with_config(Key::SasKey, token.expose()),
        (None, None) => with_credential_chain(builder, azure, environment)?,
    };
    let client = builder.build().map_err(|error| error.to_string())?;
    let has_default_identity = !config.backend.has_static_credentials()
        && environment.first_of(&KEYS).is_none()
        && environment.first_of(&SECRETS).is_none()
        && azure.metadata_endpoint.is_none();
    Ok(Client {
        api: Arc::new(client),
        service: format!("{account} {}", azure.endpoint.as_deref().unwrap_or_default()),
        with_checksums: None,
        has_default_identity,
        upload_search: None,
    })
}

/// Rejects an incomplete or unsupported source, for which `object_store` would use the managed identity.
fn check_source(environment: &Environment) -> Result<(), String> {
    const SELECTOR: &str = "AZURE_TOKEN_CREDENTIALS";
    if environment.first_of(&KEYS).is_some() {
        return Ok(());
    }
    let selected = environment.get(SELECTOR).map(|value| value.trim().to_ascii_lowercase());
    if let Some(name) = environment.first_of(&SECRETS) {
        // `object_store` ignores the selector, and uses any secret that it gets.
        let is_selected = |secret: &str| {
            matches!(
                (selected.as_deref(), secret),
                (None | Some("prod"), _)
                    | (Some("environmentcredential"), "AZURE_CLIENT_SECRET")
                    | (Some("workloadidentitycredential"), "AZURE_FEDERATED_TOKEN_FILE")
            )
        };
        if let Some(other) =
            SECRETS.iter().find(|it| environment.get(it).is_some() && !is_selected(it))
        {
            return Err(format!(
                "{SELECTOR} selects other credentials than {other}; unset one of them"
            ));
        }
        return environment.require(name, &["AZURE_TENANT_ID", "AZURE_CLIENT_ID"]);
    }
    let is_managed =
        matches!(selected.as_deref(), None | Some("prod" | "managedidentitycredential"));
    if let Some(name) = environment.first_of(&UNSUPPORTED).or((!is_managed).then_some(SELECTOR)) {
        return Err(format!(
            "{name} selects credentials that are not supported; unset it to use the managed \
             identity, or set a key, a SAS token, a client secret or a workload identity"
        ));
    }
    environment
        .first_of(&["MSI_ENDPOINT"])
        .map_or(Ok(()), |name| environment.require(name, &["IDENTITY_ENDPOINT"]))
}

/// Returns the account that an endpoint names: in its path for an emulator, otherwise in its host name.
fn account_of(endpoint: &Url) -> Option<&str> {
    let in_path = endpoint.path_segments()?.next().filter(|segment| !segment.is_empty());
    in_path.or_else(|| endpoint.host_str()?.split('.').next())
}

fn with_credential_chain(
    builder: MicrosoftAzureBuilder,
    azure: &AzureConfig,
    environment: &Environment,
) -> Result<MicrosoftAzureBuilder, String> {
    check_source(environment)?;
    let mut chain = builder.clone();
    for (name, key) in CHAIN_VARIABLES {
        if let Some(value) = environment.get(name) {
            chain = chain.with_config(key, value.trim());
        }
    }
    if let Some(endpoint) = &azure.metadata_endpoint {
        parse_endpoint(endpoint)?;
        let base = endpoint.trim_end_matches('/');
        chain = chain.with_msi_endpoint(format!("{base}/metadata/identity/oauth2/token"));
    }
    let client = chain.build().map_err(|error| error.to_string())?;
    let origin = "none are configured, and the environment's identity failed";
    let provider = Some(Arc::clone(client.credentials()));
    Ok(builder.with_credentials(Arc::new(Attributed { origin, provider })))
}
