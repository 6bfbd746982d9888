//! Listings of all four stores.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use ottla_config::Backend;
use ottla_tiered::StoreError;
use ottla_tiered::StoreErrorKind::NoBucket;

use super::cloud::{azure, config, gcs, open, s3};
use super::mock::{Mock, error, response};
use crate::ListedObject;
use crate::cloud::Environment;
use crate::store::Store;

/// Keys that `object_store` rejects or changes, as XML and as text.
const ODD_KEYS: [(&str, &str); 5] =
    [("t", "t"), ("t&#x1;", "t\u{1}"), ("t&amp; ", "t& "), ("t/", "t/"), ("t//../a", "t//../a")];

fn list(store: &Store, prefix: &str) -> Result<Vec<ListedObject>, StoreError> {
    let mut objects = Vec::new();
    store.list(prefix, &mut |object| objects.push(object))?;
    objects.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(objects)
}

fn object(key: &str) -> ListedObject {
    ListedObject { key: key.to_owned(), bytes: 3, modified_ms: 2000 }
}

fn create(root: &Path, key: &str) {
    fs::create_dir_all(root.join(key).parent().unwrap()).unwrap();
    let file = fs::File::create(root.join(key)).unwrap();
    file.set_len(3).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(2)).unwrap();
}

#[test]
fn a_directory_lists_the_keys_that_start_with_a_string() {
    let scratch = tempfile::tempdir().unwrap();
    let (root, keys) = (scratch.path().join("root"), ["a", "t/0/k", "t/0/k#0", "t/1/k", "tt/k"]);
    keys.iter().for_each(|key| create(&root, key));
    for (name, target) in [("cycle", "."), ("dangling", "none"), ("itself", "itself")] {
        symlink(target, root.join(name)).unwrap();
    }
    let store = open(Backend::Directory(root));
    for prefix in ["", "t", "t/", "t/0/k", "a/", "none/", "t//", "../", "./"] {
        let matching = keys.into_iter().filter(|key| key.starts_with(prefix));
        assert_eq!(list(&store, prefix).unwrap(), Vec::from_iter(matching.map(object)), "{prefix}");
    }
}

#[test]
fn a_listing_of_several_pages_works_inside_a_runtime_until_the_store_closes() {
    let scratch = tempfile::tempdir().unwrap();
    (0..2100).for_each(|number| create(scratch.path(), &format!("{}/{number}", number % 2)));
    let store = open(Backend::Directory(scratch.path().into()));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert_eq!(runtime.block_on(async { list(&store, "") }).unwrap().len(), 2100);
    store.close();
    assert!(list(&store, "").unwrap_err().message.ends_with("the store is closed"));
}

#[test]
fn a_bucket_lists_all_pages_with_their_exact_keys() {
    let mock = Mock::start(|request| {
        let token = request.line.split_once("=page").map(|(_, rest)| &rest[..1]);
        let page: usize = token.map_or(0, |number| number.parse().unwrap());
        let key = ODD_KEYS[page].0;
        let next = ODD_KEYS.get(page + 1).map_or(String::new(), |_| format!("page{}", page + 1));
        let body = if request.line.contains("comp=list") {
            format!(
                "\u{feff}<EnumerationResults><Blobs><Blob><Name>{key}</Name><Properties>\
                 <Last-Modified>Thu, 01 Jan 1970 00:00:02 GMT</Last-Modified>\
                 <Content-Length>3</Content-Length></Properties></Blob></Blobs>\
                 <NextMarker>{next}</NextMarker></EnumerationResults>"
            )
        } else {
            format!(
                "<ListBucketResult><Contents><Key>{key}</Key><Size>3</Size>\
                 <LastModified>1970-01-01T00:00:02.000Z</LastModified></Contents>\
                 <NextContinuationToken>{next}</NextContinuationToken></ListBucketResult>"
            )
        };
        response(200, "", &body)
    });
    for backend in [Backend::S3(s3(&mock)), gcs(&mock), azure(&mock)] {
        assert_eq!(list(&open(backend), "t").unwrap(), ODD_KEYS.map(|(_, key)| object(key)));
    }
    assert!(mock.requests().iter().all(|one| one.line.split('&').any(|part| part == "prefix=t")));
}

#[test]
fn a_missing_bucket_or_root_is_not_an_empty_listing() {
    let (mock, scratch) =
        (Mock::start(|request| error(404, "NoSuchBucket", request)), tempfile::tempdir().unwrap());
    let directory = Backend::Directory(scratch.path().join("unmounted"));
    for backend in [Backend::S3(s3(&mock)), gcs(&mock), azure(&mock), directory] {
        assert_eq!(list(&open(backend), "t/").unwrap_err().kind, NoBucket);
    }
}

#[test]
fn a_listing_that_may_be_incomplete_fails() {
    let endless =
        "<ListBucketResult><NextContinuationToken>a</NextContinuationToken></ListBucketResult>";
    for (body, cause) in [
        (Some("<html/>"), "not a listing"),
        (Some("<ListBucketResult><Name>b</Name>"), "invalid response"),
        (Some("<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"), "truncated"),
        (Some(endless), "repeats"),
        (None, "timed out"),
    ] {
        let mock = Mock::start(move |_| response(200, "", body?));
        let mut config = config(Backend::S3(s3(&mock)));
        config.operation_timeout = Duration::from_millis(body.map_or(300, |_| 60_000));
        let error = list(&Store::new(&config, &Environment::default()).unwrap(), "").unwrap_err();
        assert!(error.message.contains(cause), "{body:?}: {error}");
    }
}
