//! The completion of multipart uploads, and the removal of incomplete ones.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ottla_config::Backend;
use ottla_tiered::StoreErrorKind::{Denied, Unavailable};

use super::cloud::{gcs, multipart, open, pieces, s3};
use super::mock::{Mock, Request, error, response};
use super::{delete, put_pieces};

const UPLOADS: &str = "<ListMultipartUploadsResult>\
    <Upload><Key>a&amp;b.log</Key><UploadId>gone</UploadId></Upload>\
    <Upload><Key>a&amp;b.log</Key><UploadId>own</UploadId></Upload>\
    <Upload><Key>a&amp;b.log.copy</Key><UploadId>foreign</UploadId></Upload>\
    </ListMultipartUploadsResult>";

fn completing_with(body: &'static str) -> Mock {
    Mock::start(move |request| {
        let is_completion = request.line.starts_with("POST") && request.line.contains("uploadId");
        if is_completion { response(200, "", body) } else { multipart(request) }
    })
}

fn with_uploads(request: &Request) -> Option<String> {
    match request.line.as_str() {
        "GET /bucket?uploads&prefix=a%26b.log" => response(200, "", UPLOADS),
        line if line.ends_with("uploadId=gone") => error(404, "NoSuchUpload", request),
        _ => response(204, "", ""),
    }
}

fn aborted_ids(mock: &Mock) -> Vec<String> {
    let id = |request: Request| {
        Some(request.line.strip_prefix("DELETE")?.split_once("uploadId=")?.1.to_owned())
    };
    mock.requests().into_iter().filter_map(id).collect()
}

fn wait_for_aborts(mock: &Mock, ids: &[&str]) {
    let started = Instant::now();
    while aborted_ids(mock) != ids {
        assert!(started.elapsed() < Duration::from_secs(60), "{:?}", mock.requests());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn an_error_code_in_a_name_does_not_fail_the_completion() {
    let mock = completing_with(
        "<?xml version=\"1.0\"?>\n  <CompleteMultipartUploadResult><Bucket>SlowDown</Bucket>\
         <Key>&lt;Error&gt;/InternalError</Key><ETag>1</ETag></CompleteMultipartUploadResult>",
    );
    for backend in [Backend::S3(s3(&mock)), gcs(&mock)] {
        let (store, before) = (open(backend), mock.requests().len());
        put_pieces(&store, "<Error>/InternalError", pieces(2)).unwrap();
        delete(&store, "<Error>/InternalError").unwrap();
        assert_eq!(mock.requests().len() - before, 5, "a request was repeated");
    }
}

#[test]
fn a_completion_with_the_status_200_and_no_result_fails() {
    for (body, kind, cause) in [
        (
            "<?xml version=\"1.0\"?>\n <Error><Code>SlowDown</Code></Error>",
            Unavailable,
            "200 SlowDown",
        ),
        ("<Error><Code>ExpiredToken</Code><ETag>1</ETag></Error>", Denied, "200 ExpiredToken"),
        ("  ", Unavailable, "invalid response"),
    ] {
        let mock = completing_with(body);
        for backend in [Backend::S3(s3(&mock)), gcs(&mock)] {
            let error = put_pieces(&open(backend), "k", pieces(2)).unwrap_err();
            assert!(error.kind == kind && error.message.contains(cause), "{body}: {error:?}");
        }
        assert_eq!(aborted_ids(&mock), ["u", "u"], "{body}");
        assert!(mock.requests().len() > 10, "{body}: the completion was not retried");
    }
}

#[test]
fn a_deletion_aborts_the_uploads_of_exactly_its_key() {
    for backend in [|mock: &Mock| Backend::S3(s3(mock)), gcs] {
        let mock = Mock::start(with_uploads);
        let store = open(backend(&mock));
        delete(&store, "a&b.rsm-manifest").unwrap();
        assert_eq!(mock.requests().len(), 1);
        delete(&store, "a&b.log").unwrap();
        assert_eq!(aborted_ids(&mock), ["gone", "own"]);
        assert!(mock.requests().iter().all(|request| request.headers.contains("authorization: ")));
    }
}

#[test]
fn a_rejected_search_fails_no_deletion_and_pauses_the_next() {
    for (status, body) in [
        (403, "<Error><Code>AccessDenied</Code></Error>"),
        (501, "<Error><Code>NotImplemented</Code></Error>"),
        (200, "<ListBucketResult/>"),
    ] {
        let mock = Mock::start(move |request| {
            if request.line.starts_with("GET") {
                response(status, "", body)
            } else {
                response(204, "", "")
            }
        });
        let store = open(Backend::S3(s3(&mock)));
        delete(&store, "a.log").unwrap();
        delete(&store, "b.log").unwrap();
        assert_eq!(mock.requests().len(), 3, "{body}");
    }
}

#[test]
fn a_failed_search_is_retried_after_the_deletion() {
    let count = AtomicUsize::new(0);
    let mock = Mock::start(move |request| match count.fetch_add(1, Relaxed) {
        1 => error(503, "SlowDown", request),
        _ => with_uploads(request),
    });
    let store = open(Backend::S3(s3(&mock)));
    delete(&store, "a&b.log").unwrap();
    wait_for_aborts(&mock, &["gone", "own"]);
}

#[test]
fn a_failed_abort_is_retried_without_a_search() {
    let count = AtomicUsize::new(0);
    let mock = Mock::start(move |request| match count.fetch_add(1, Relaxed) {
        1 | 2 => error(400, "ExpiredToken", request),
        _ => multipart(request),
    });
    let store = open(Backend::S3(s3(&mock)));
    put_pieces(&store, "k", pieces(2)).unwrap_err();
    wait_for_aborts(&mock, &["u", "u"]);
    assert_eq!(mock.requests().len(), 4);
}
