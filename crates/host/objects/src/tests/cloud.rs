//! The cloud stores. Every endpoint, including the metadata endpoint, is a mock server on loopback.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::{AzureConfig, Backend, GcsConfig, RemoteStorageConfig, S3Config};
use ottla_tiered::StoreErrorKind::{Body, Denied, NoBucket, NotFound, Unavailable};

use super::mock::{Mock, Request, error, response};
use super::{check, delete, errors, get, put, put_pieces};
use crate::cloud::Environment;
use crate::store::Store;

const MIB: usize = 1 << 20;

pub(super) fn config(backend: Backend) -> RemoteStorageConfig {
    let mut config = RemoteStorageConfig::directory(PathBuf::new());
    config.backend = backend;
    config.part_bytes = 1;
    config
}

pub(super) fn open(backend: Backend) -> Store {
    Store::new(&config(backend), &Environment::default()).unwrap()
}

pub(super) fn s3_without_keys(mock: &Mock) -> S3Config {
    S3Config {
        bucket: "bucket".to_owned(),
        endpoint: Some(mock.url.clone()),
        metadata_endpoint: Some(mock.url.clone()),
        ..S3Config::default()
    }
}

pub(super) fn s3(mock: &Mock) -> S3Config {
    S3Config {
        access_key_id: Some("hidden-id".into()),
        secret_access_key: Some("hidden-key".into()),
        session_token: Some("hidden-token".into()),
        ..s3_without_keys(mock)
    }
}

pub(super) fn gcs(mock: &Mock) -> Backend {
    Backend::Gcs(GcsConfig {
        bucket: "bucket".to_owned(),
        endpoint: Some(mock.url.clone()),
        credentials_json: Some(r#"{"access_token":"hidden"}"#.into()),
        metadata_endpoint: Some(mock.url.clone()),
        ..GcsConfig::default()
    })
}

pub(super) fn azure(mock: &Mock) -> Backend {
    Backend::Azure(AzureConfig {
        container: "c".to_owned(),
        endpoint: Some(format!("{}/account", mock.url)),
        sas_token: Some("sv=1&sig=hidden".into()),
        metadata_endpoint: Some(mock.url.clone()),
        ..AzureConfig::default()
    })
}

pub(super) fn environment(variables: &[(&str, &str)]) -> Environment {
    let variables = variables.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    Environment { variables }
}

pub(super) fn multipart(request: &Request) -> Option<String> {
    let body = if request.line.contains("?uploads") {
        "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>"
    } else if request.line.starts_with("POST") {
        "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>"
    } else {
        ""
    };
    response(200, "", body)
}

pub(super) fn pieces(count: usize) -> Vec<Option<Bytes>> {
    vec![Some(Bytes::from(vec![0; 4 * MIB])); count]
}

#[test]
fn a_small_upload_is_one_request_with_the_exact_key_and_the_settings() {
    let mock = Mock::start(multipart);
    let settings = S3Config {
        storage_class: Some("STANDARD_IA".to_owned()),
        checksum: Some(true),
        ..s3(&mock)
    };
    let variables = environment(&[("AWS_ACCESS_KEY_ID", "other"), ("AWS_SECRET_ACCESS_KEY", "x")]);
    let store = Store::new(&config(Backend::S3(settings)), &variables).unwrap();
    put(&store, "a b%#/k", "abc").unwrap();
    let requests = mock.requests();
    assert_eq!(requests.len(), 1);
    assert_eq!(requests[0].line, "PUT /bucket/a%20b%25%23/k");
    for header in ["x-amz-storage-class: standard_ia", "x-amz-checksum-sha256", "=hidden-id/"] {
        assert!(requests[0].headers.contains(header), "{header} in {requests:?}");
    }
}

#[test]
fn a_prefix_that_cannot_be_represented_prevents_opening() {
    let mock = Mock::start(multipart);
    for prefix in ["/a/", "a//", "../", "a\n"] {
        let mut config = config(Backend::S3(s3(&mock)));
        config.key_prefix = prefix.to_owned();
        let error = Store::new(&config, &Environment::default()).err().unwrap();
        assert!(error.contains("change the key prefix"), "{prefix}: {error}");
    }
}

#[test]
fn a_large_upload_has_equal_parts_of_the_minimum_size() {
    let mock = Mock::start(multipart);
    put_pieces(&open(Backend::S3(s3(&mock))), "k", pieces(3)).unwrap();
    let requests = mock.requests();
    let parts = requests.iter().filter(|request| request.line.starts_with("PUT"));
    let sizes: Vec<_> = parts.map(|request| request.body_bytes).collect();
    assert_eq!(sizes, [5 << 20, 5 << 20, 2 << 20]);
    assert_eq!(requests.last().unwrap().line, "POST /bucket/k?uploadId=u");
}

#[test]
fn a_failed_multipart_upload_is_aborted() {
    let truncated = [pieces(2), vec![None]].concat();
    for (rejected, pieces, kind) in [
        ("nothing", truncated, Body),
        ("partNumber=2", pieces(2), Denied),
        ("POST /bucket/k?uploadId", pieces(2), Denied),
    ] {
        let mock = Mock::start(move |request| {
            if request.line.contains(rejected) {
                error(403, "AccessDenied", request)
            } else {
                multipart(request)
            }
        });
        let error = put_pieces(&open(Backend::S3(s3(&mock))), "k", pieces).unwrap_err();
        assert_eq!(error.kind, kind, "{rejected}: {error}");
        let last = mock.requests().pop().unwrap();
        assert_eq!(last.line, "DELETE /bucket/k?uploadId=u", "{rejected}");
    }
}

#[test]
fn a_range_is_shortened_and_one_past_the_end_is_empty() {
    let mock = Mock::start(|request| {
        if request.headers.contains("range: bytes=8-19") {
            response(206, "Content-Range: bytes 8-9/10\r\n", "89")
        } else {
            error(416, "InvalidRange", request)
        }
    });
    let store = open(Backend::S3(s3(&mock)));
    assert_eq!(get(&store, "k", Some(8..20)).unwrap(), "89");
    assert_eq!(get(&store, "k", Some(10..20)).unwrap(), "");
}

#[test]
fn errors_are_classified_and_contain_no_credentials() {
    for (status, code, kind) in [
        (404, "NoSuchBucket", NoBucket),
        (403, "SignatureDoesNotMatch", Denied),
        (400, "ExpiredToken", Denied),
        (400, "Unknown", Unavailable),
    ] {
        let mock = Mock::start(move |request| error(status, code, request));
        for error in errors(&open(Backend::S3(s3(&mock)))) {
            assert_eq!(error.kind, kind, "{error}");
            let cause = format!("s3://bucket: HTTP {status} {code}");
            assert!(error.message.contains(&cause) && !error.message.contains("hidden"), "{error}");
        }
    }
}

#[test]
fn a_missing_object_fails_only_a_read() {
    let mock = Mock::start(|request| error(404, "NoSuchKey", request));
    let store = open(Backend::S3(s3(&mock)));
    assert_eq!(get(&store, "k", None).unwrap_err().kind, NotFound);
    delete(&store, "k").unwrap();
    check(&store).unwrap();
    let lines: Vec<_> = mock.requests().into_iter().map(|request| request.line).collect();
    assert_eq!(lines, ["GET /bucket/k", "DELETE /bucket/k", "GET /bucket/ottla-check"]);
}

#[test]
fn the_check_needs_no_permission_to_list() {
    let mock = Mock::start(|request| error(403, "AccessDenied", request));
    check(&open(Backend::S3(s3(&mock)))).unwrap();
}

#[test]
fn every_operation_on_a_hung_server_ends_at_the_deadline() {
    let mock = Mock::start(|_| None);
    let mut config = config(Backend::S3(s3(&mock)));
    config.operation_timeout = Duration::from_millis(300);
    for error in errors(&Store::new(&config, &Environment::default()).unwrap()) {
        assert!(error.message.ends_with("timed out after 300 ms"), "{error}");
    }
}

#[test]
fn disabled_instance_metadata_is_denied_without_a_request() {
    let mock = Mock::start(multipart);
    let variables = environment(&[("AWS_EC2_METADATA_DISABLED", "TRUE")]);
    let store = Store::new(&config(Backend::S3(s3_without_keys(&mock))), &variables).unwrap();
    for error in errors(&store) {
        assert_eq!(error.kind, Denied, "{error}");
        assert!(error.message.contains("AWS_EC2_METADATA_DISABLED"), "{error}");
    }
    assert!(mock.requests().is_empty());
}

#[test]
fn a_changed_credentials_file_applies_to_later_requests() {
    let (mock, scratch) = (Mock::start(multipart), tempfile::tempdir().unwrap());
    let path = scratch.path().join("credentials");
    let write = |id: &str| {
        let text =
            format!("aws.access.key.id={id}\naws.secret.access.key=k\naws.session.token=t\n");
        std::fs::write(&path, text).unwrap();
    };
    write("first");
    let file = Some(path.clone());
    let store = open(Backend::S3(S3Config { credentials_file: file, ..s3_without_keys(&mock) }));
    put(&store, "k", "x").unwrap();
    write("second");
    std::thread::sleep(Duration::from_millis(1100));
    put(&store, "k", "x").unwrap();
    let requests = mock.requests();
    assert!(requests[0].headers.contains("credential=first/"), "{requests:?}");
    assert!(requests[1].headers.contains("credential=second/"), "{requests:?}");
}

#[test]
fn gcs_sends_the_access_token_and_reports_a_missing_bucket() {
    let mock = Mock::start(|request| match request.line.as_str() {
        "GET /bucket/k" => response(200, "", "abc"),
        _ => error(404, "NoSuchBucket", request),
    });
    let store = open(gcs(&mock));
    assert_eq!(get(&store, "k", None).unwrap(), "abc");
    assert!(mock.requests()[0].headers.contains("authorization: bearer hidden"));
    for error in errors(&store) {
        assert_eq!(error.kind, NoBucket, "{error}");
    }
}

#[test]
fn azure_sends_the_sas_token_and_keeps_it_out_of_errors() {
    let mock = Mock::start(|request| {
        if request.line.starts_with("GET /account/c/k?") {
            response(200, "", "abc")
        } else {
            error(404, "ContainerNotFound", request)
        }
    });
    let store = open(azure(&mock));
    assert_eq!(get(&store, "k", None).unwrap(), "abc");
    assert!(mock.requests()[0].line.contains("sig=hidden"));
    for error in errors(&store) {
        assert_eq!(error.kind, NoBucket, "{error}");
        assert!(!error.message.contains("hidden"), "{error}");
    }
}
