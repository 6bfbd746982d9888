//! Atomic updates, and the check of an object's size.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use ottla_config::Backend;
use ottla_tiered::ObjectStore;
use ottla_tiered::StoreErrorKind::{Denied, NoBucket, NotFound, Unavailable};
use parking_lot::Mutex;

use super::cloud::{azure, gcs, open, s3};
use super::mock::{Holds, Mock, conditional, error, response};
use super::{get, put, wait};
use crate::Conditions;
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
        if request.line.contains("scratch") && !request.headers.contains("-match: ") {
            return response(200, "", "");
        }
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
    assert_eq!(store.try_conditions("scratch").unwrap(), Conditions::Missing);
    add(&store, b'a');
    assert_eq!(get(&store, "d/k", None).unwrap(), "a");
}

#[test]
fn the_trial_finds_the_form_of_condition_that_a_bucket_enforces() {
    let stores: [(_, Holds, _, _); 5] = [
        ("standard", |sent, etag| sent == etag, Conditions::Enforced, "if-match: \""),
        ("Ceph", |sent, etag| sent == etag.trim_matches('"'), Conditions::Enforced, "if-match: v"),
        ("ignores all", |_, _| true, Conditions::Missing, ""),
        ("rejects all", |_, _| false, Conditions::Rejected, ""),
        ("ignores the unquoted", |sent, _| !sent.starts_with('"'), Conditions::Rejected, ""),
    ];
    for (name, holds, expected, header) in stores {
        let mock = Mock::start(conditional(holds, |_| None));
        let store = open(Backend::S3(s3(&mock)));
        assert_eq!(store.try_conditions("d/k").unwrap(), expected, "{name}");
        add(&store, b'!');
        let last = mock.requests().into_iter().rfind(|it| it.line.starts_with("PUT")).unwrap();
        assert!(last.body.ends_with('!') && last.headers.contains(header), "{name}: {last:?}");
    }
}

#[test]
fn a_failed_condition_never_leads_to_an_unconditional_write() {
    let mock = Mock::start(conditional(|_, _| false, |_| None));
    let store = open(Backend::S3(s3(&mock)));
    put(&store, "k", "owner").unwrap();
    let mut attempts = 0..5;
    store.update("k", &mut |_| attempts.next().map(|_| "rival".into())).unwrap();
    assert_eq!(get(&store, "k", None).unwrap(), "owner");
}

#[test]
fn the_fingerprint_tells_endpoints_and_replaced_directories_apart() {
    let fingerprint = |store: &Store| {
        wait(|then| store.check(then)).unwrap();
        store.fingerprint().unwrap()
    };
    let [one, other] = [true; 2].map(one_object);
    for backend in [|mock: &Mock| Backend::S3(s3(mock)), gcs, azure] {
        let [first, again, moved] = [&one, &one, &other].map(|it| fingerprint(&open(backend(it))));
        assert_eq!(first, again);
        assert_ne!(first.bucket, moved.bucket);
    }
    let scratch = tempfile::tempdir().unwrap();
    let [root, link, aside] = ["root", "link", "aside"].map(|name| scratch.path().join(name));
    fs::create_dir(&root).unwrap();
    std::os::unix::fs::symlink(&root, &link).unwrap();
    let store = open(Backend::Directory(root.clone()));
    let before = fingerprint(&store);
    assert_eq!(fingerprint(&open(Backend::Directory(link))), before);
    fs::rename(&root, aside).unwrap();
    fs::create_dir(&root).unwrap();
    assert_ne!(fingerprint(&store), before);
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

#[test]
fn an_update_of_a_directory_survives_the_concurrent_deletion_of_its_object() {
    let scratch = tempfile::tempdir().unwrap();
    let store = open(Backend::Directory(scratch.path().into()));
    for delay in 0..50 {
        put(&store, "d/k", "a").unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| add(&store, b'b'));
            std::thread::sleep(std::time::Duration::from_micros(20 * delay));
            wait(|then| store.delete(vec!["d/k".to_owned()], then)).unwrap();
        });
    }
}
