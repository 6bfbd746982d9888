//! The sources of credentials in the environment. Every endpoint is a mock server on loopback.

use std::fs;

use ottla_config::{AzureConfig, Backend, GcsConfig, S3Config};
use serde_json::json;

use super::cloud::{azure, config, environment, gcs, s3_without_keys};
use super::mock::{Mock, response};
use super::put;
use crate::store::Store;

const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const GOOGLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

fn issuer() -> Mock {
    Mock::start(|request| {
        let end = "2999-01-01T00:00:00Z";
        let body = match request.line.as_str() {
            "GET /container" => {
                json!({"AccessKeyId": "task", "SecretAccessKey": "s", "Token": "t", "Expiration": end})
            }
            "GET /subject" if request.headers.contains("metadata: true") => json!({"id": "a+b"}),
            "POST /sts" if request.body.ends_with("&subject_token=a%2Bb") => {
                json!({"access_token": "pool", "expires_in": 3600})
            }
            "POST /iam" if request.headers.contains("bearer pool") => {
                json!({"accessToken": "account", "expireTime": end})
            }
            line if line.starts_with("PUT /bucket") => json!({}),
            _ => return response(404, "", ""),
        };
        response(200, "", &body.to_string())
    })
}

/// Returns S3, Google Cloud Storage and Azure without credentials.
fn backends(mock: &Mock) -> [Backend; 3] {
    let (Backend::Gcs(gcs), Backend::Azure(azure)) = (gcs(mock), azure(mock)) else {
        unreachable!()
    };
    [
        Backend::S3(s3_without_keys(mock)),
        Backend::Gcs(GcsConfig { credentials_json: None, ..gcs }),
        Backend::Azure(AzureConfig { sas_token: None, ..azure }),
    ]
}

fn open(backend: &Backend, variables: &[(&str, &str)]) -> Result<Store, String> {
    Store::new(&config(backend.clone()), &environment(variables))
}

#[test]
fn an_incomplete_or_unsupported_source_is_rejected_by_name() {
    let names = [
        "AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN AWS_ROLE_ARN AWS_PROFILE \
         AWS_WEB_IDENTITY_TOKEN_FILE AWS_SHARED_CREDENTIALS_FILE AWS_CONFIG_FILE \
         AWS_CONTAINER_AUTHORIZATION_TOKEN AWS_CONTAINER_CREDENTIALS_FULL_URI",
        GOOGLE,
        "AZURE_CLIENT_SECRET AZURE_FEDERATED_TOKEN_FILE AZURE_CLIENT_CERTIFICATE_PATH \
         AZURE_PASSWORD AZURE_STORAGE_CONNECTION_STRING MSI_ENDPOINT AZURE_TOKEN_CREDENTIALS",
    ];
    for (backend, names) in backends(&issuer()).iter().zip(names) {
        for name in names.split(' ') {
            let error = open(backend, &[(name, "missing")]).err().unwrap_or_default();
            assert!(error.contains(name), "{name}: {error}");
        }
    }
}

#[test]
fn variables_that_do_not_change_the_identity_are_accepted() {
    let ([s3, _, azure], scratch) = (backends(&issuer()), tempfile::tempdir().unwrap());
    fs::create_dir(scratch.path().join(".aws")).unwrap();
    let text = "[default]\nrole_arn=r\n[profile plain]\nregion=r\n[profile role]\nrole_arn = r";
    fs::write(scratch.path().join(".aws/config"), text).unwrap();
    let (home, role) = (("HOME", scratch.path().to_str().unwrap()), ("AWS_PROFILE", "role"));
    assert!(open(&s3, &[home, role]).is_err());
    assert!(open(&s3, &[home]).err().unwrap().contains(".aws/config"));
    open(&s3, &[home, ("AWS_PROFILE", "plain")]).unwrap();
    open(&s3, &[home, role, ("AWS_ACCESS_KEY_ID", "i"), ("AWS_SECRET_ACCESS_KEY", "k")]).unwrap();
    open(&azure, &[("AZURE_CLIENT_ID", "c"), ("AZURE_TENANT_ID", "t")]).unwrap();
}

#[test]
fn the_container_endpoint_is_used_once_with_or_without_a_token() {
    for token in [None, Some(("AWS_CONTAINER_AUTHORIZATION_TOKEN", "Basic abc"))] {
        let mock = issuer();
        let url = format!("{}/container", mock.url);
        let store =
            open(&backends(&mock)[0], &[&[(FULL_URI, url.as_str())], token.as_slice()].concat())
                .unwrap();
        put(&store, "a", "x").unwrap();
        put(&store, "b", "x").unwrap();
        let requests = mock.requests();
        assert_eq!(requests[0].headers.contains("authorization: basic abc"), token.is_some());
        assert!(requests[2].headers.contains("credential=task/"), "{requests:?}");
    }
}

#[test]
fn the_provider_class_requires_its_source_and_overrides_all_others() {
    let mock = issuer();
    let url = format!("{}/container", mock.url);
    let class = "software.amazon.awssdk.auth.credentials.ContainerCredentialsProvider";
    let credentials_provider = Some(class.to_owned());
    let s3 = config(Backend::S3(S3Config { credentials_provider, ..s3_without_keys(&mock) }));
    let error = Store::new(&s3, &environment(&[])).err().unwrap();
    assert!(error.contains("provider.class is set without"), "{error}");
    let variables = environment(&[
        ("AWS_PROFILE", "other"),
        ("AWS_ACCESS_KEY_ID", "i"),
        ("AWS_SECRET_ACCESS_KEY", "k"),
        (FULL_URI, &url),
    ]);
    put(&Store::new(&s3, &variables).unwrap(), "k", "x").unwrap();
    assert!(mock.requests().pop().unwrap().headers.contains("credential=task/"));
}

#[test]
fn the_diagnosis_uses_only_credentials_that_something_names() {
    let mock = issuer();
    let mut s3 = s3_without_keys(&mock);
    s3.metadata_endpoint = None;
    let (s3, url) = (Backend::S3(s3), format!("{}/container", mock.url));
    let disabled = ("AWS_EC2_METADATA_DISABLED", "true");
    let found = open(&s3, &[disabled]).unwrap().diagnose(&config(s3.clone()));
    assert!(found.warnings[0].contains("not tested") && mock.requests().is_empty());
    open(&s3, &[disabled, (FULL_URI, &url)]).unwrap().diagnose(&config(s3));
    assert!(mock.requests().iter().any(|request| request.line.starts_with("PUT /bucket")));
}

#[test]
fn a_google_account_works_or_is_rejected_by_name() {
    let (mock, scratch) = (issuer(), tempfile::tempdir().unwrap());
    let (path, token) = (scratch.path().join("account"), scratch.path().join("token"));
    fs::write(&token, "a+b\n").unwrap();
    let url = |path| format!("{}/{path}", mock.url);
    let format = json!({"type": "json", "subject_token_field_name": "id"});
    let from_url =
        json!({"url": url("subject"), "headers": {"Metadata": "True"}, "format": format});
    for (name, value, expected) in [
        ("audience", json!("b"), "bearer pool"),
        ("credential_source", from_url, "bearer pool"),
        ("service_account_impersonation_url", json!(url("iam")), "bearer account"),
        ("credential_source", json!({"executable": {}}), "executable is not supported"),
        ("type", json!("impersonated_service_account"), "impersonated_service_account is not"),
    ] {
        let mut account = json!({
            "type": "external_account", "audience": "a", "subject_token_type": "jwt",
            "token_url": url("sts"), "credential_source": {"file": token},
        });
        account[name] = value;
        fs::write(&path, account.to_string()).unwrap();
        let found = match open(&backends(&mock)[1], &[(GOOGLE, path.to_str().unwrap())]) {
            Ok(store) => {
                put(&store, "k", "x").map(|()| mock.requests().pop().unwrap().headers).unwrap()
            }
            Err(error) => error,
        };
        assert!(found.contains(expected), "{expected}: {found}");
    }
}

#[test]
fn an_azure_secret_is_used_only_if_the_selector_allows_it() {
    let [.., azure] = backends(&issuer());
    for (selector, secret, is_accepted) in [
        ("ManagedIdentityCredential", "AZURE_CLIENT_SECRET", false),
        ("ManagedIdentityCredential", "AZURE_FEDERATED_TOKEN_FILE", false),
        ("WorkloadIdentityCredential", "AZURE_CLIENT_SECRET", false),
        ("WorkloadIdentityCredential", "AZURE_FEDERATED_TOKEN_FILE", true),
        ("EnvironmentCredential", "AZURE_CLIENT_SECRET", true),
        ("prod", "AZURE_CLIENT_SECRET", true),
    ] {
        let ids = [("AZURE_CLIENT_ID", "c"), ("AZURE_TENANT_ID", "t")];
        let variables = [ids, [("AZURE_TOKEN_CREDENTIALS", selector), (secret, "s")]].concat();
        assert_eq!(open(&azure, &variables).is_ok(), is_accepted, "{selector} {secret}");
    }
}
