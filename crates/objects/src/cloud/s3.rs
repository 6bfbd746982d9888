//! The client of Amazon S3 and compatible stores.

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, Checksum};
use ottla_config::{RemoteStorageConfig, S3Config};

use crate::cloud::credentials::{Attributed, Provider, Reloading};
use crate::cloud::transport::{Transport, ip_address};
use crate::cloud::upload_search::{Signer, UploadSearch};
use crate::cloud::{Client, Environment, parse_endpoint, require_printable, retry_config};

/// The variables of the standard credential chain.
const CHAIN_VARIABLES: [(&str, Key); 11] = [
    ("AWS_ACCESS_KEY_ID", Key::AccessKeyId),
    ("AWS_SECRET_ACCESS_KEY", Key::SecretAccessKey),
    ("AWS_SESSION_TOKEN", Key::Token),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", Key::RoleArn),
    ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", Key::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Key::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Key::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Key::ContainerAuthorizationTokenFile),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Key::MetadataEndpoint),
];

pub(crate) fn client(
    s3: &S3Config,
    config: &RemoteStorageConfig,
    environment: &Environment,
) -> Result<Client, String> {
    let configured = configured_credentials(s3)?;
    let region = s3.region.as_deref().or_else(|| environment.get("AWS_REGION"));
    let region = region.or_else(|| environment.get("AWS_DEFAULT_REGION")).unwrap_or("us-east-1");
    require_printable("the region", region)?;
    require_printable("the bucket's name", &s3.bucket)?;
    let mut endpoint = s3.endpoint.as_deref();
    if endpoint.is_none() && configured.is_none() {
        endpoint =
            environment.get("AWS_ENDPOINT_URL_S3").or_else(|| environment.get("AWS_ENDPOINT_URL"));
    }
    let (url, is_virtual_hosted) = address(s3, endpoint, region)?;
    let transport = Transport::new(config.request_timeout, s3.allow_invalid_certificates)?;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&s3.bucket)
        .with_region(region)
        // TLS already protects the body, and hashing it is most of an upload's CPU time.
        .with_unsigned_payload(url.starts_with("https://") && !s3.checksum)
        .with_endpoint(&url)
        .with_virtual_hosted_style_request(is_virtual_hosted)
        // Not every compatible store implements DeleteObjects.
        .with_disable_bulk_delete(true)
        .with_retry(retry_config(config))
        .with_http_connector(transport.clone());
    if s3.checksum {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let credentials = match configured {
        Some(provider) => provider,
        None => credential_chain(builder.clone(), s3, environment)?,
    };
    let client =
        builder.with_credentials(credentials).build().map_err(|error| error.to_string())?;
    let signer =
        Signer::S3 { credentials: Arc::clone(client.credentials()), region: region.to_owned() };
    let bucket = (!is_virtual_hosted).then_some(s3.bucket.as_str());
    let search = UploadSearch::new(&url, bucket, transport, signer)?;
    Ok(Client { api: Arc::new(client), upload_search: Some(search) })
}

/// Returns the URL that `object_store` expects, and whether its host name includes the bucket.
fn address(s3: &S3Config, endpoint: Option<&str>, region: &str) -> Result<(String, bool), String> {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    let mut url = parse_endpoint(endpoint.unwrap_or(&format!("https://s3.{region}.{domain}")))?;
    let host = url.host_str().unwrap_or_default().to_owned();
    // A wildcard certificate does not match a bucket whose name has a dot.
    let prefers_path = endpoint.is_some() || s3.bucket.contains('.');
    // An IP address has no subdomains. The AWS SDKs use the path for it too, whatever the setting.
    let is_virtual_hosted = !s3.path_style.unwrap_or(prefers_path) && ip_address(&host).is_none();
    if is_virtual_hosted {
        url.set_host(Some(&format!("{}.{host}", s3.bucket))).map_err(|error| {
            format!("the bucket cannot be part of a host name: {error}; enable path-style access")
        })?;
    }
    Ok((url.as_str().trim_end_matches('/').to_owned(), is_virtual_hosted))
}

fn configured_credentials(s3: &S3Config) -> Result<Option<Provider<AwsCredential>>, String> {
    if let Some(path) = &s3.credentials_file {
        return Ok(Some(Arc::new(Reloading::open(path, parse_credentials_file)?)));
    }
    if s3.access_key_id.is_none() {
        return Ok(None);
    }
    Ok(Some(Arc::new(StaticCredentialProvider::new(credential(s3)?))))
}

fn parse_credentials_file(text: &str) -> Result<AwsCredential, String> {
    credential(&S3Config::parse_credentials_file(text)?)
}

fn credential(s3: &S3Config) -> Result<AwsCredential, String> {
    let (Some(key_id), Some(secret_key)) = (&s3.access_key_id, &s3.secret_access_key) else {
        return Err("the access key id and the secret access key must be set together".to_owned());
    };
    let token = s3.session_token.as_ref().map(|token| token.expose().to_owned());
    require_printable("the access key id", key_id.expose())?;
    require_printable("the session token", token.as_deref().unwrap_or_default())?;
    Ok(AwsCredential {
        key_id: key_id.expose().to_owned(),
        secret_key: secret_key.expose().to_owned(),
        token,
    })
}

/// Returns the first available of: keys in the environment, a web identity, the container's credentials and the
/// instance metadata service.
fn credential_chain(
    mut builder: AmazonS3Builder,
    s3: &S3Config,
    environment: &Environment,
) -> Result<Provider<AwsCredential>, String> {
    for (name, key) in CHAIN_VARIABLES {
        if let Some(value) = environment.get(name) {
            builder = builder.with_config(key, value.trim());
        }
    }
    if let Some(endpoint) = &s3.metadata_endpoint {
        parse_endpoint(endpoint)?;
        builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
    }
    let has = |key: Key| builder.get_config_value(&key).is_some();
    let is_disabled = |value: &str| value.trim().eq_ignore_ascii_case("true");
    let origin = if has(Key::AccessKeyId) || has(Key::SecretAccessKey) {
        "the keys in the environment"
    } else if has(Key::WebIdentityTokenFile) && has(Key::RoleArn) {
        "the web identity of AWS_ROLE_ARN"
    } else if has(Key::ContainerCredentialsRelativeUri)
        || (has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile))
    {
        "the container's credentials endpoint"
    } else if environment.get("AWS_EC2_METADATA_DISABLED").is_some_and(is_disabled) {
        // `object_store` ignores this variable.
        let origin = "no keys are set, and AWS_EC2_METADATA_DISABLED is true";
        return Ok(Arc::new(Attributed::<AwsCredential> { origin, provider: None }));
    } else {
        "no keys are set, and the instance metadata service failed"
    };
    let client = builder.build().map_err(|error| error.to_string())?;
    Ok(Arc::new(Attributed { origin, provider: Some(Arc::clone(client.credentials())) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_in_the_host_name_only_where_that_works() {
        for (bucket, path_style, endpoint, expected) in [
            ("b", None, None, ("https://b.s3.r.amazonaws.com", true)),
            ("b.c", None, None, ("https://s3.r.amazonaws.com", false)),
            ("b", Some(true), None, ("https://s3.r.amazonaws.com", false)),
            ("b", None, Some("http://s3.test:9000"), ("http://s3.test:9000", false)),
            ("b", Some(false), Some("http://s3.test:9000"), ("http://b.s3.test:9000", true)),
            ("b", Some(false), Some("http://127.0.0.1:9000"), ("http://127.0.0.1:9000", false)),
        ] {
            let s3 = S3Config { bucket: bucket.to_owned(), path_style, ..S3Config::default() };
            let (url, is_virtual_hosted) = address(&s3, endpoint, "r").unwrap();
            assert_eq!((url.as_str(), is_virtual_hosted), expected, "{bucket} {endpoint:?}");
        }
    }
}
