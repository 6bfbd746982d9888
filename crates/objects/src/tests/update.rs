//! Atomic updates, and the check of an object's size.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use ottla_config::Backend;
use ottla_tiered::ObjectStore;
use ottla_tiered::StoreErrorKind::{Denied, NoBucket, NotFound, Unavailable};
use parking_lot::Mutex;

use super::cloud::{azure, gcs, open, s3};
use super::mock::{Mock, error, response};
use super::{get, put, wait};
use crate::store::Store;

fn add(store: &Store, letter: u8) {
    let mut change = |current: Option<&[u8]>| {
        let current = current.unwrap_or_default();
        (!current.contains(&letter)).then(|| [current, &[letter]].concat().into())
    };
    store.update("d/k", &mut change).unwrap();
}

fn race(store: &Store) {
    std::thread::scope(|scope| {
        for letter in b'a'..=b't' {
            scope.spawn(move || add(store, letter));
        }
    });
    assert_eq!(get(store, "d/k", None).unwrap().len(), 20);
}

/// A store of one object, whose version is its length. It loses the first unconditional write.
fn one_object(has_conditions: bool) -> Mock {
    let state = Mutex::new((String::new(), false));
    Mock::start(move |request| {
        let (content, has_lost) = &mut *state.lock();
        let version = content.len().to_string();
        if request.line.starts_with("GET") {
            let found = response(200, &format!("x-goog-generation: {version}\r\n"), content)?;
            return if content.is_empty() {
                error(404, "NoSuchKey", request)
            } else {
                Some(found.replace("\"1\"", &version))
            };
        }
        let condition = request.headers.lines().find_map(|line| line.split_once("-match: "));
        match condition.map(|(_, value)| value.replace('*', "0")) {
            Some(_) if !has_conditions => return error(501, "NotImplemented", request),
            Some(wanted) if wanted != version => return error(412, "PreconditionFailed", request),
            None if has_conditions => return error(400, "Unconditional", request),
            None if !*has_lost => *has_lost = true,
            _ => content.clone_from(&request.body),
        }
        response(200, "", "")
    })
}

#[test]
fn concurrent_updates_of_a_bucket_lose_nothing() {
    for backend in [|mock: &Mock| Backend::S3(s3(mock)), gcs, azure] {
        race(&open(backend(&one_object(true))));
    }
}

#[test]
fn without_conditions_an_update_is_repeated_until_it_is_read_back() {
    let store = open(Backend::S3(s3(&one_object(false))));
    add(&store, b'a');
    assert_eq!(get(&store, "d/k", None).unwrap(), "a");
}

#[test]
fn updates_of_a_directory_lose_nothing_keep_the_mode_and_leave_no_lock() {
    let scratch = tempfile::tempdir().unwrap();
    let (store, path) =
        (open(Backend::Directory(scratch.path().into())), scratch.path().join("d/k"));
    race(&store);
    fs::set_permissions(&path, Permissions::from_mode(0o660)).unwrap();
    fs::write(scratch.path().join("d/k#8"), "").unwrap();
    add(&store, b'z');
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
    assert_eq!(fs::read_dir(scratch.path().join("d")).unwrap().count(), 1);
}

#[test]
fn the_size_of_an_object_is_checked_without_a_download() {
    let (mock, scratch) = (Mock::start(|_| response(200, "", "abc")), tempfile::tempdir().unwrap());
    for backend in [
        Backend::S3(s3(&mock)),
        gcs(&mock),
        azure(&mock),
        Backend::Directory(scratch.path().into()),
    ] {
        let store = open(backend);
        put(&store, "k", "abc").unwrap();
        let has = |size| wait(|then| store.has_bytes("k".to_owned(), size, then)).unwrap();
        assert_eq!([2, 3, 4].map(has), [true, true, false], "{}", store.location());
    }
    assert!(!mock.requests().iter().any(|request| request.line.starts_with("GET")));
}

#[test]
fn a_failed_size_check_is_classified_as_a_read_is() {
    for (status, code, kind, last) in [
        (404, "NoSuchKey", NotFound, "GET"),
        (404, "NoSuchBucket", NoBucket, "GET"),
        (400, "ExpiredToken", Denied, "GET"),
        (503, "SlowDown", Unavailable, "HEAD"),
    ] {
        let mock = Mock::start(move |request| error(status, code, request));
        let store = open(Backend::S3(s3(&mock)));
        let error = wait(|then| store.has_bytes("k".to_owned(), 1, then)).unwrap_err();
        assert_eq!(error.kind, kind, "{error}");
        assert!(mock.requests().pop().unwrap().line.starts_with(last), "{code}");
    }
}
