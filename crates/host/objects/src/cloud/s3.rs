//! The client of Amazon S3 and compatible stores.

mod chain;
mod profile;

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, Checksum};
use ottla_config::{RemoteStorageConfig, S3Config};

use self::chain::Source;
use crate::cloud::credentials::{Provider, Reloading};
use crate::cloud::transport::{Transport, ip_address};
use crate::cloud::upload_search::{Signer, UploadSearch};
use crate::cloud::{Api, Client, Environment, parse_endpoint, require_printable, retry_config};

/// The start of the regions' names and the domain, for the partitions outside `amazonaws.com`.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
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
        .with_config(Key::StsEndpoint, service_url("sts", region))
        // TLS already protects the body, and hashing it is most of an upload's CPU time.
        .with_unsigned_payload(url.starts_with("https://") && s3.checksum != Some(true))
        .with_endpoint(&url)
        .with_virtual_hosted_style_request(is_virtual_hosted)
        // Not every compatible store implements DeleteObjects.
        .with_disable_bulk_delete(true)
        .with_retry(retry_config(config))
        .with_http_connector(transport.clone());
    if s3.checksum == Some(true) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let (credentials, is_instance) = if let Some(provider) = configured {
        (provider, false)
    } else {
        let source = Source::select(s3.credentials_provider.as_deref(), environment)?;
        (source.provider(builder.clone(), s3, environment, &transport)?, source == Source::Instance)
    };
    let builder = builder.with_credentials(credentials);
    let client = builder.clone().build().map_err(|error| error.to_string())?;
    let with_checksums: Option<Arc<dyn Api>> = if s3.checksum.is_some() {
        None
    } else {
        let builder =
            builder.with_unsigned_payload(false).with_checksum_algorithm(Checksum::SHA256);
        Some(Arc::new(builder.build().map_err(|error| error.to_string())?))
    };
    let signer =
        Signer::S3 { credentials: Arc::clone(client.credentials()), region: region.to_owned() };
    let bucket = (!is_virtual_hosted).then_some(s3.bucket.as_str());
    let search = UploadSearch::new(&url, bucket, transport, signer)?;
    Ok(Client {
        api: Arc::new(client),
        service: endpoint.map_or_else(|| service_url("s3", region), str::to_owned),
        with_checksums,
        has_default_identity: is_instance && s3.metadata_endpoint.is_none(),
        upload_search: Some(search),
    })
}

fn service_url(service: &str, region: &str) -> String {
    let partition = PARTITIONS.iter().find(|(start, _)| region.starts_with(start));
    let domain = partition.map_or("amazonaws.com", |(_, domain)| domain);
    format!("https://{service}.{region}.{domain}")
}

/// Returns the URL that `object_store` expects, and whether its host name includes the bucket.
fn address(s3: &S3Config, endpoint: Option<&str>, region: &str) -> Result<(String, bool), String> {
    let mut url = parse_endpoint(endpoint.unwrap_or(&service_url("s3", region)))?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_in_the_domain_of_its_partition() {
        assert_eq!(service_url("sts", "cn-north-1"), "https://sts.cn-north-1.amazonaws.com.cn");
        assert_eq!(service_url("s3", "us-gov-west-1"), "https://s3.us-gov-west-1.amazonaws.com");
    }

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
