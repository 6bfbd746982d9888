//! The directory store, and the behaviour that all stores share.

use std::fs;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use ottla_config::RemoteStorageConfig;
use ottla_tiered::layout::cluster;
use ottla_tiered::{ObjectStore, StoreErrorKind};
use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};

use super::{Pieces, check, delete, errors, get, put, put_pieces, wait};
use crate::source::UPLOADS_MAX;
use crate::{StoreHandle, check_blocking};

fn store(root: &Path) -> Arc<dyn ObjectStore> {
    let mut config = RemoteStorageConfig::directory(root.to_owned());
    config.is_default_directory = false;
    StoreHandle::open(&config).unwrap().store()
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn an_object_is_the_file_at_its_key_and_ranges_are_shortened() {
    let scratch = tempfile::tempdir().unwrap();
    let (store, key) = (store(scratch.path()), "a b%2F/0/1#2.log");
    put(&*store, key, "old").unwrap();
    put_pieces(&*store, key, vec![Some("01234".into()), Some("56789".into())]).unwrap();
    assert_eq!(fs::read(scratch.path().join(key)).unwrap(), b"0123456789");
    assert_eq!(names(&scratch.path().join("a b%2F/0")), ["1#2.log"]);
    for (range, expected) in
        [(None, "0123456789"), (Some(2..4), "23"), (Some(8..99), "89"), (Some(11..12), "")]
    {
        assert_eq!(get(&*store, key, range.clone()).unwrap(), expected, "{range:?}");
    }
    assert_eq!(get(&*store, "t/none", None).unwrap_err().kind, StoreErrorKind::NotFound);
}

#[test]
fn a_large_object_can_be_read_only_by_range() {
    let scratch = tempfile::tempdir().unwrap();
    fs::File::create(scratch.path().join("k")).unwrap().set_len((64 << 20) + 1).unwrap();
    let store = store(scratch.path());
    assert!(get(&*store, "k", None).unwrap_err().message.contains("67108865 bytes"));
    assert_eq!(get(&*store, "k", Some(0..3)).unwrap().len(), 3);
}

#[test]
fn a_failed_upload_changes_nothing() {
    let scratch = tempfile::tempdir().unwrap();
    let store = store(scratch.path());
    put(&*store, "k", "old").unwrap();
    for key in ["k", "t/0/k"] {
        let error = put_pieces(&*store, key, vec![Some("new".into()), None]).unwrap_err();
        assert_eq!(error.kind, StoreErrorKind::Body, "{key}");
    }
    assert_eq!(names(scratch.path()), ["k"]);
    assert_eq!(get(&*store, "k", None).unwrap(), "old");
}

#[test]
fn a_deletion_removes_its_own_staging_files_and_empty_directories() {
    let scratch = tempfile::tempdir().unwrap();
    let (store, partition) = (store(scratch.path()), scratch.path().join("t/0"));
    put(&*store, "t/0/a", "a").unwrap();
    for name in ["a#0", "a#3", "b#0"] {
        fs::write(partition.join(name), "left by a crash").unwrap();
    }
    delete(&*store, "t/0/a").unwrap();
    assert_eq!(names(&partition), ["b#0"]);
    delete(&*store, "t/0/b").unwrap();
    delete(&*store, "t/0/b").unwrap();
    assert!(names(scratch.path()).is_empty());
}

#[test]
fn a_missing_root_is_a_missing_bucket_and_only_the_default_one_is_created() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().join("unmounted");
    for error in errors(&*store(&root)) {
        assert_eq!(error.kind, StoreErrorKind::NoBucket, "{error}");
    }
    let mut config = RemoteStorageConfig::directory(root.clone());
    config.is_default_directory = false;
    assert!(check_blocking(&config, Duration::from_secs(60)).is_err());
    config.is_default_directory = true;
    check_blocking(&config, Duration::from_secs(60)).unwrap();
    assert!(!root.exists());
    check(&*StoreHandle::open(&config).unwrap().store()).unwrap();
}

#[test]
fn a_key_cannot_leave_the_root() {
    let scratch = tempfile::tempdir().unwrap();
    let (root, outside) = (scratch.path().join("root"), scratch.path().join("outside"));
    fs::create_dir(&root).unwrap();
    fs::write(&outside, "kept").unwrap();
    let store = store(&root);
    for key in ["../outside", outside.to_str().unwrap(), ""] {
        assert_eq!(delete(&*store, key).unwrap_err().kind, StoreErrorKind::Denied, "{key}");
    }
    assert!(outside.exists());
}

#[test]
fn uploads_share_the_rate_limit() {
    let scratch = tempfile::tempdir().unwrap();
    let mut config = RemoteStorageConfig::directory(scratch.path().into());
    config.upload_bytes_per_second = Some(1000);
    let (store, started) = (StoreHandle::open(&config).unwrap().store(), Instant::now());
    for key in ["a", "b"] {
        put_pieces(&*store, key, vec![Some(Bytes::from(vec![0; 100])); 2]).unwrap();
    }
    assert!(started.elapsed() >= Duration::from_millis(300));
}

#[test]
fn a_store_can_be_dropped_by_its_own_callback_and_inside_another_runtime() {
    let scratch = tempfile::tempdir().unwrap();
    let (released, wait_for_release) = mpsc::channel();
    let (dropped, wait_for_drop) = mpsc::channel();
    let first = store(scratch.path());
    let last = Arc::clone(&first);
    first.check(Box::new(move |_| {
        wait_for_release.recv().unwrap();
        drop(last);
        dropped.send(()).unwrap();
    }));
    drop(first);
    released.send(()).unwrap();
    wait_for_drop.recv_timeout(Duration::from_secs(60)).unwrap();

    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async { check(&*store(scratch.path())).unwrap() });
}

#[test]
fn a_closed_store_ignores_operations() {
    let scratch = tempfile::tempdir().unwrap();
    let handle = StoreHandle::open(&RemoteStorageConfig::directory(scratch.path().into())).unwrap();
    let store = handle.store();
    put(&*store, "kept", "text").unwrap();
    handle.close();
    let (sender, receiver) = mpsc::channel();
    store.delete(vec!["kept".to_owned()], Box::new(move |result| drop(sender.send(result))));
    assert!(receiver.recv().is_err(), "the callback ran");
    assert_eq!(names(scratch.path()), ["kept"]);
}

#[test]
fn only_an_old_staging_file_without_a_lock_is_reused() {
    let scratch = tempfile::tempdir().unwrap();
    let store = store(scratch.path());
    let create = |number| fs::File::create(scratch.path().join(format!("k#{number}"))).unwrap();
    let mut files: Vec<_> = (0..8).map(create).collect();
    put(&*store, "k", "all are recent").unwrap_err();
    let stalled = files.remove(3);
    stalled.set_len(100).unwrap();
    stalled.set_modified(UNIX_EPOCH).unwrap();
    flock(&stalled, FlockOperation::LockExclusive).unwrap();
    put(&*store, "k", "the old one is locked").unwrap_err();
    drop(stalled);
    put(&*store, "k", "new").unwrap();
    assert_eq!(get(&*store, "k", None).unwrap(), "new");
}

#[test]
fn an_upload_from_memory_waits_neither_for_a_slot_nor_for_the_rate_limit() {
    let scratch = tempfile::tempdir().unwrap();
    let mut config = RemoteStorageConfig::directory(scratch.path().into());
    config.upload_bytes_per_second = Some(1);
    let handle = StoreHandle::open(&config).unwrap();
    let store = handle.store();
    put_pieces(&*store, "first", vec![Some(Bytes::from(vec![0; 10_000]))]).unwrap();
    for number in 0..UPLOADS_MAX {
        let body = Pieces(Mutex::new([Some("waits".into())].into()));
        store.put(number.to_string(), Arc::new(body), Box::new(drop));
    }
    wait(|then| store.put("small".to_owned(), cluster::body(&7), then)).unwrap();
    assert_eq!(get(&*store, "small", None).unwrap(), "7");
    handle.close();
}
