//! Selects the source of AWS credentials in the environment. An incomplete or unsupported source is an error,
//! because the next one would be another identity.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use ottla_config::S3Config;
use reqwest::Url;

use super::profile;
use crate::cloud::credentials::{Attributed, Provider};
use crate::cloud::temporary::{Issuer, Renewing, fetch, member, parse_json, time_until};
use crate::cloud::transport::{Transport, is_local};
use crate::cloud::{Environment, parse_endpoint};

const CLASS: &str = "rsm.config.storage.aws.credentials.provider.class";
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
const IDENTITY_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const ROLE: &str = "AWS_ROLE_ARN";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";
const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

/// The variables that `object_store` gets for each source.
const VARIABLES: [(Source, &str, Key); 11] = [
    (Source::Keys, KEY_ID, Key::AccessKeyId),
    (Source::Keys, SECRET_KEY, Key::SecretAccessKey),
    (Source::Keys, SESSION_TOKEN, Key::Token),
    (Source::WebIdentity, IDENTITY_FILE, Key::WebIdentityTokenFile),
    (Source::WebIdentity, ROLE, Key::RoleArn),
    (Source::WebIdentity, "AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
    (Source::WebIdentity, "AWS_ENDPOINT_URL_STS", Key::StsEndpoint),
    (Source::Container, RELATIVE_URI, Key::ContainerCredentialsRelativeUri),
    (Source::Container, FULL_URI, Key::ContainerCredentialsFullUri),
    (Source::Container, TOKEN_FILE, Key::ContainerAuthorizationTokenFile),
    (Source::Instance, "AWS_EC2_METADATA_SERVICE_ENDPOINT", Key::MetadataEndpoint),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Keys,
    WebIdentity,
    Container,
    Instance,
}

/// A container's endpoint without a token file.
struct ContainerEndpoint {
    transport: Transport,
    url: Url,
    token: Option<String>,
}

impl Source {
    /// Returns the source of the provider class, or else the first one that has a variable.
    pub(super) fn select(
        provider_class: Option<&str>,
        environment: &Environment,
    ) -> Result<Self, String> {
        let class = provider_class.and_then(|name| name.rsplit('.').next());
        let named = match class.unwrap_or_default() {
            "EnvironmentVariableCredentialsProvider" => Some(Self::Keys),
            "WebIdentityTokenFileCredentialsProvider" => Some(Self::WebIdentity),
            "ContainerCredentialsProvider" => Some(Self::Container),
            "InstanceProfileCredentialsProvider" => Some(Self::Instance),
            _ => None,
        };
        let keys = [KEY_ID, SECRET_KEY, SESSION_TOKEN, "AWS_ACCESS_KEY", "AWS_SECRET_KEY"];
        let (source, reason) = if let Some(source) = named {
            (source, CLASS)
        } else if let Some(name) = environment.first_of(&keys) {
            (Self::Keys, name)
        } else if let Some(name) = environment.first_of(&[IDENTITY_FILE, ROLE]) {
            (Self::WebIdentity, name)
        } else {
            profile::check(environment)?;
            match environment.first_of(&[RELATIVE_URI, FULL_URI, TOKEN_FILE, TOKEN]) {
                Some(name) => (Self::Container, name),
                None => return Ok(Self::Instance),
            }
        };
        source.require(reason, environment)?;
        Ok(source)
    }

    /// Checks that the source is complete. `reason` is the variable or setting that selects it.
    fn require(self, reason: &str, environment: &Environment) -> Result<(), String> {
        let required: &[&str] = match self {
            Self::Keys => &[KEY_ID, SECRET_KEY],
            Self::WebIdentity => &[IDENTITY_FILE, ROLE],
            Self::Container if environment.get(RELATIVE_URI).is_none() => &[FULL_URI],
            Self::Container | Self::Instance => &[],
        };
        environment.require(reason, required)
    }

    pub(super) fn provider(
        self,
        mut builder: AmazonS3Builder,
        s3: &S3Config,
        environment: &Environment,
        transport: &Transport,
    ) -> Result<Provider<AwsCredential>, String> {
        for (source, name, key) in VARIABLES {
            if source == self
                && let Some(value) = environment.get(name)
            {
                builder = builder.with_config(key, value.trim());
            }
        }
        if let Some(endpoint) = &s3.metadata_endpoint {
            parse_endpoint(endpoint)?;
            builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
        }
        let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
        let origin = match self {
            Self::Keys => "the keys in the environment",
            Self::WebIdentity => "the web identity of AWS_ROLE_ARN",
            Self::Container => "the container's credentials endpoint",
            // `object_store` ignores this variable.
            Self::Instance if environment.get("AWS_EC2_METADATA_DISABLED").is_some_and(is_true) => {
                let origin = "no keys are set, and AWS_EC2_METADATA_DISABLED is true";
                return Ok(Arc::new(Attributed::<AwsCredential> { origin, provider: None }));
            }
            Self::Instance => "no keys are set, and the instance metadata service failed",
        };
        let provider: Provider<AwsCredential> = if self == Self::Container
            && environment.first_of(&[RELATIVE_URI, TOKEN_FILE]).is_none()
        {
            Arc::new(Renewing::new(ContainerEndpoint::new(environment, transport.clone())?))
        } else {
            Arc::clone(builder.build().map_err(|error| error.to_string())?.credentials())
        };
        Ok(Arc::new(Attributed { origin, provider: Some(provider) }))
    }
}

impl ContainerEndpoint {
    fn new(environment: &Environment, transport: Transport) -> Result<Self, String> {
        let is_protected =
            |url: &Url| url.scheme() == "https" || url.host_str().is_some_and(is_local);
        let url =
            environment.get(FULL_URI).and_then(|url| Url::parse(url).ok()).filter(is_protected);
        let url = url.ok_or_else(|| {
            format!("{FULL_URI} must be a URL with HTTPS, or a loopback or link-local address")
        })?;
        Ok(Self { transport, url, token: environment.get(TOKEN).map(|it| it.trim().to_owned()) })
    }
}

#[async_trait]
impl Issuer for ContainerEndpoint {
    type Credential = AwsCredential;

    async fn issue(&self) -> Result<(AwsCredential, Duration), String> {
        let header = self.token.as_deref().map(|token| ("authorization", token));
        let json =
            parse_json(&fetch(&self.transport, self.url.as_str(), header.as_slice(), None).await?)?;
        let credential = AwsCredential {
            key_id: member(&json, "AccessKeyId")?,
            secret_key: member(&json, "SecretAccessKey")?,
            token: member(&json, "Token").ok().filter(|token| !token.is_empty()),
        };
        let lifetime =
            member(&json, "Expiration").map_or(Ok(Duration::MAX), |end| time_until(&end))?;
        Ok((credential, lifetime))
    }
}
