//! Buckets with Object Lock, storage classes and missing permissions, and their diagnosis.

use ottla_config::{Backend, S3Config};

use super::cloud::{config, environment, gcs, multipart, open, pieces, s3};
use super::mock::{Holds, Mock, Request, conditional, error, response};
use super::{put, put_pieces};
use crate::Diagnosis;
use crate::store::Store;

fn working(request: &Request) -> Option<String> {
    if request.line.starts_with("GET /bucket?uploads") {
        response(200, "", "<ListMultipartUploadsResult/>")
    } else if request.headers.contains("bytes=1-3") {
        response(206, "Content-Range: bytes 1-3/12\r\n", "ttl")
    } else if request.line.starts_with("GET") {
        error(404, "NoSuchKey", request)
    } else {
        multipart(request)
    }
}

fn locked(request: &Request) -> Option<String> {
    if request.line.starts_with("PUT") && !request.headers.contains("x-amz-checksum-") {
        let body =
            "<Error><Code>InvalidRequest</Code><Message>Content-MD5 is required</Message></Error>";
        return response(400, "", body);
    }
    working(request)
}

/// Adds conditional writes to a store that keeps nothing.
fn with_conditions(holds: Holds, respond: fn(&Request) -> Option<String>) -> Mock {
    Mock::start(conditional(holds, move |request| {
        let is_whole = !request.line.contains('?') && !request.headers.contains("range: ");
        let response = respond(request)?;
        let is_stored = request.line.starts_with("PUT") && response.contains(" 200 ");
        (!(is_whole && (is_stored || request.line.starts_with("GET")))).then_some(response)
    }))
}

fn cold(mock: &Mock) -> Backend {
    Backend::S3(S3Config { storage_class: Some("GLACIER_IR".to_owned()), ..s3(mock) })
}

fn diagnose(backend: Backend) -> Diagnosis {
    open(backend.clone()).diagnose(&config(backend))
}

fn count(mock: &Mock, part: &str) -> usize {
    mock.requests().iter().filter(|it| it.line.contains(part) || it.headers.contains(part)).count()
}

#[test]
fn object_lock_costs_one_rejected_request() {
    for size in [1, 2] {
        let mock = Mock::start(locked);
        let store = open(Backend::S3(s3(&mock)));
        put_pieces(&store, "a", pieces(size)).unwrap();
        put_pieces(&store, "b", pieces(size)).unwrap();
        assert_eq!((count(&mock, "PUT"), count(&mock, "DELETE")), (2 * size + 1, size - 1));
    }
}

#[test]
fn disabled_checksums_stay_off_and_the_error_names_the_setting() {
    const SETTING: &str = "rsm.config.storage.aws.checksum.check.enabled";
    let mock = Mock::start(locked);
    let storage_class = Some("GLACIER_IR".to_owned());
    let s3 = Backend::S3(S3Config { storage_class, checksum: Some(false), ..s3(&mock) });
    let store = Store::new(&config(s3), &environment(&[])).unwrap();
    let message = put(&store, "k", "x").unwrap_err().message;
    assert!(message.contains(SETTING) && message.contains("Content-MD5 is required"), "{message}");
}

#[test]
fn the_catalog_has_no_storage_class() {
    let mock = Mock::start(working);
    let store = open(cold(&mock));
    put(&store, "ottla-clusters/id/identity.json", "x").unwrap();
    put_pieces(&store, "ottla-clusters/id/offsets-1.json", pieces(2)).unwrap();
    assert_eq!(count(&mock, "glacier_ir"), 0);
    put_pieces(&store, "ottla-clusters-id/0/0.log", pieces(2)).unwrap();
    assert_eq!(count(&mock, "glacier_ir"), 1);
}

#[test]
fn the_diagnosis_of_a_working_store_finds_and_leaves_nothing() {
    let [mock, google] = [locked, working].map(|it| with_conditions(|sent, etag| sent == etag, it));
    let scratch = tempfile::tempdir().unwrap();
    std::fs::create_dir(scratch.path().join("a")).unwrap();
    for backend in [cold(&mock), gcs(&google), Backend::Directory(scratch.path().into())] {
        let mut config = config(backend.clone());
        config.key_prefix = "a/b/".to_owned();
        let found = open(backend).diagnose(&config);
        assert!(found.failures.is_empty() && found.warnings.is_empty(), "{found:?}");
    }
    assert_eq!((count(&mock, "glacier_ir"), count(&mock, "DELETE")), (1, 2));
    assert_eq!(std::fs::read_dir(scratch.path().join("a")).unwrap().count(), 0);
}

#[test]
fn the_diagnosis_names_what_to_change() {
    for (method, part, is_failure, expected) in [
        ("GET", "bytes=0-0", false, "s3:ListBucket "),
        ("GET", "bytes=1-3", true, "s3:GetObject"),
        ("GET", "?uploads", false, "s3:ListBucketMultipartUploads"),
        ("PUT", "", true, "s3:PutObject"),
        ("PUT", "partNumber", true, "kms:Decrypt"),
        ("POST", "glacier_ir", true, "s3.storage.class"),
        ("DELETE", "uploadId", false, "s3:AbortMultipartUpload"),
        ("DELETE", "", true, "s3:DeleteObject"),
        ("DELETE", "", true, "left an object at s3://bucket/ottla-check-"),
    ] {
        let mock = Mock::start(move |request| {
            let is_denied =
                request.line.starts_with(method) && format!("{request:?}").contains(part);
            if is_denied { error(403, "AccessDenied", request) } else { working(request) }
        });
        let found = diagnose(cold(&mock));
        assert!(format!("{found:?}").contains(expected), "{expected}: {found:?}");
        assert_eq!(found.failures.len(), usize::from(is_failure), "{found:?}");
    }
}

#[test]
fn the_diagnosis_says_what_a_store_without_conditions_cannot_prevent() {
    let found = diagnose(cold(&with_conditions(|_, _| true, working)));
    assert!(found.failures.is_empty() && found.warnings[0].contains("two owners"), "{found:?}");
}
