//! Google's workload identity federation (AIP-4117), with a token from a file or a URL.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use object_store::gcp::GcpCredential;
use serde_json::{Value, json};

use crate::cloud::credentials::read_file;
use crate::cloud::parse_endpoint;
use crate::cloud::temporary::{Issuer, fetch, member, parse_json, time_until};
use crate::cloud::transport::Transport;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// The members that select something which is not implemented.
const UNSUPPORTED: [&str; 5] = [
    "/credential_source/environment_id",
    "/credential_source/executable",
    "/credential_source/certificate",
    "/workforce_pool_user_project",
    "/client_id",
];

pub(super) struct ExternalAccount {
    transport: Transport,
    audience: String,
    token_type: String,
    token_url: String,
    impersonation_url: Option<String>,
    /// The member `credential_source`.
    source: Value,
}

impl ExternalAccount {
    pub(super) fn new(json: &Value, transport: Transport) -> Result<Self, String> {
        const IMPERSONATION: &str = "service_account_impersonation_url";
        if let Some(name) = UNSUPPORTED.iter().find(|name| json.pointer(name).is_some()) {
            return Err(format!(
                "an external_account with {name} is not supported; use a workload identity pool with \
                 a token from a file or a URL"
            ));
        }
        let source = json
            .get("credential_source")
            .filter(|it| it.get("file").or_else(|| it.get("url")).is_some());
        Ok(Self {
            transport,
            audience: member(json, "audience")?,
            token_type: member(json, "subject_token_type")?,
            token_url: member(json, "token_url")?,
            impersonation_url: json
                .get(IMPERSONATION)
                .map(|_| member(json, IMPERSONATION))
                .transpose()?,
            source: source.ok_or("the credential_source has neither a file nor a URL")?.clone(),
        })
    }

    async fn subject_token(&self) -> Result<String, String> {
        let find = |pointer| self.source.pointer(pointer).and_then(Value::as_str);
        let text = if let Some(path) = find("/file").map(PathBuf::from) {
            tokio::task::spawn_blocking(move || read_file(&path))
                .await
                .map_err(|_| "internal error")??
        } else {
            let headers =
                self.source.get("headers").and_then(Value::as_object).into_iter().flatten();
            let headers: Vec<_> = headers
                .filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)))
                .collect();
            fetch(&self.transport, &member(&self.source, "url")?, &headers, None).await?
        };
        if find("/format/type") == Some("json") {
            return member(
                &parse_json(&text)?,
                find("/format/subject_token_field_name").unwrap_or_default(),
            );
        }
        Ok(text.trim().to_owned())
    }
}

#[async_trait]
impl Issuer for ExternalAccount {
    type Credential = GcpCredential;

    async fn issue(&self) -> Result<(GcpCredential, Duration), String> {
        let subject_token = self.subject_token().await?;
        // A query has the same encoding as a form.
        let mut form = parse_endpoint(&self.token_url)?;
        form.query_pairs_mut().extend_pairs([
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("scope", SCOPE),
            ("audience", &self.audience),
            ("subject_token_type", &self.token_type),
            ("subject_token", &subject_token),
        ]);
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let form = form.query().map(str::to_owned);
        let token = parse_json(&fetch(&self.transport, &self.token_url, &headers, form).await?)?;
        let bearer = member(&token, "access_token")?;
        let Some(url) = &self.impersonation_url else {
            let seconds = token
                .get("expires_in")
                .and_then(Value::as_u64)
                .ok_or("the token lacks \"expires_in\"")?;
            return Ok((GcpCredential { bearer }, Duration::from_secs(seconds)));
        };
        let authorization = format!("Bearer {bearer}");
        let headers = [("content-type", "application/json"), ("authorization", &authorization)];
        let body = json!({ "scope": [SCOPE] }).to_string();
        let token = parse_json(&fetch(&self.transport, url, &headers, Some(body)).await?)?;
        Ok((
            GcpCredential { bearer: member(&token, "accessToken")? },
            time_until(&member(&token, "expireTime")?)?,
        ))
    }
}
