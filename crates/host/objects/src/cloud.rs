//! A bucket of S3, Google Cloud Storage or Azure Blob Storage, through the `object_store` crate.

pub(crate) mod azure;
mod checksum;
mod classify;
mod conditions;
mod credentials;
mod environment;
pub(crate) mod gcs;
mod incomplete;
mod list;
mod rewrite;
pub(crate) mod s3;
mod temporary;
mod transport;
mod trial;
mod upload_search;
mod xml;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use futures_util::stream::{self, StreamExt};
use object_store::list::PaginatedListStore;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, AttributeValue, Attributes, BackoffConfig, GetOptions, GetRange, MultipartId,
    PutMultipartOptions, PutOptions, PutPayload, RetryConfig, UpdateVersion,
};
use ottla_config::{Backend, RemoteStorageConfig};
use ottla_tiered::StoreErrorKind;
use ottla_tiered::layout::cluster;
use parking_lot::Mutex;
use reqwest::Url;

use self::classify::classify;
pub(crate) use self::environment::Environment;
use self::incomplete::IncompleteUploads;
use self::upload_search::UploadSearch;
use crate::failure::{Failure, buffer_size};
use crate::source::Source;
use crate::update::Snapshot;

/// The smallest part that S3 and Google Cloud Storage accept. Their limit of 10,000 parts then exceeds the
/// largest segment.
const PART_BYTES_MIN: usize = 5 << 20;

/// The objects that are deleted concurrently, under one deadline.
const DELETE_BATCH: usize = 10;

/// The retries of one request. The remote log manager and the clients retry for longer.
const RETRIES_MAX: usize = 4;

/// The client of one store.
pub(crate) struct Client {
    api: Arc<dyn Api>,
    /// The endpoint and any account, whether a setting or a variable names them.
    service: String,
    /// For a bucket that requires checksums; `None` if a setting decides, or the store is not S3.
    with_checksums: Option<Arc<dyn Api>>,
    /// Whether neither a setting nor a variable names the source of the credentials.
    has_default_identity: bool,
    /// `None` for Azure, which cannot abort an upload and discards its blocks after a week.
    upload_search: Option<UploadSearch>,
}

/// The traits that the clients of all three stores implement.
trait Api: object_store::ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: object_store::ObjectStore + MultipartStore + PaginatedListStore> Api for T {}

pub(crate) struct Bucket {
    client: Arc<Client>,
    needs_checksums: AtomicBool,
    condition_form: Mutex<conditions::Form>,
    incomplete: Arc<IncompleteUploads>,
    /// The storage class of segments.
    attributes: Attributes,
    /// The start of the keys that get no storage class: it may bill each replaced catalog for months.
    catalog_prefix: String,
    part_bytes: usize,
    /// The deadline of one request with its retries.
    timeout: Duration,
    /// The key that [`Self::check`] reads. No object has it.
    probe: String,
    is_s3: bool,
}

/// Divides an upload into parts of equal size, which some S3-compatible stores require.
struct Parts<'a> {
    source: &'a Source<'a>,
    part_bytes: usize,
    /// The unused end of the latest piece.
    rest: Bytes,
    /// Whether the last part has been returned.
    is_finished: bool,
}

/// A multipart upload whose first part the store has accepted.
struct Upload<'a> {
    api: &'a dyn Api,
    id: MultipartId,
    first: PartId,
}

impl Bucket {
    pub(crate) fn new(client: Client, config: &RemoteStorageConfig) -> Result<Self, String> {
        let probe = format!("{}ottla-check", config.key_prefix);
        path(&probe).map_err(|failure| format!("{}; change the key prefix", failure.cause))?;
        let mut attributes = Attributes::new();
        if let Backend::S3(s3) = &config.backend
            && let Some(class) = &s3.storage_class
        {
            require_printable("the storage class", class)?;
            attributes.insert(Attribute::StorageClass, AttributeValue::from(class.clone()));
        }
        let client = Arc::new(client);
        Ok(Self {
            client: Arc::clone(&client),
            needs_checksums: AtomicBool::new(false),
            condition_form: Mutex::default(),
            incomplete: IncompleteUploads::new(client, config),
            attributes,
            catalog_prefix: format!("{}{}", config.key_prefix, cluster::DIRECTORY),
            part_bytes: config.part_bytes.max(PART_BYTES_MIN),
            timeout: config.operation_timeout,
            probe,
            is_s3: matches!(config.backend, Backend::S3(_)),
        })
    }

    /// Returns the memory of one upload: the part that it sends and the one that it reads.
    pub(crate) const fn buffered_bytes(&self) -> usize {
        self.part_bytes.saturating_mul(2)
    }

    pub(crate) async fn put(&self, key: &str, source: &Source<'_>) -> Result<(), Failure> {
        let parts =
            Parts { source, part_bytes: self.part_bytes, rest: Bytes::new(), is_finished: false };
        self.upload(&path(key)?, parts).await.map_err(|failure| match failure.kind {
            // An upload needs no existing object, so what is missing is the bucket.
            StoreErrorKind::NotFound => Failure { kind: StoreErrorKind::NoBucket, ..failure },
            _ => failure,
        })
    }

    pub(crate) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        match self.within_deadline(self.download(&path(key)?, range)).await {
            // The range starts at or after the end of the object.
            Err(failure) if failure.status == Some(416) => Ok(Bytes::new()),
            result => result.map(|snapshot| snapshot.content),
        }
    }

    /// Returns an object's size without a billed retrieval; `None` if the store rejects the request. Only a
    /// read shows why, because the response to a HEAD request has no error code.
    pub(crate) async fn size(&self, key: &str) -> Result<Option<u64>, Failure> {
        let options = GetOptions { head: true, ..GetOptions::default() };
        match self.request(self.client.api.get_opts(&path(key)?, options)).await {
            Ok(response) => Ok(Some(response.meta.size)),
            Err(failure) => match (failure.kind, failure.status) {
                (StoreErrorKind::Unavailable, None | Some(408 | 429 | 500 | 502..)) => Err(failure),
                _ => Ok(None),
            },
        }
    }

    pub(crate) async fn snapshot(&self, key: &str) -> Result<Snapshot, Failure> {
        self.within_deadline(self.download(&path(key)?, None)).await
    }

    /// Returns what, beside its name, selects the bucket.
    pub(crate) fn service(&self) -> &str {
        &self.client.service
    }

    pub(crate) async fn delete(&self, keys: &[String]) -> Result<(), Failure> {
        for batch in keys.chunks(DELETE_BATCH) {
            let mut paths = Vec::new();
            for key in batch {
                paths.push(Ok(path(key)?));
            }
            let mut deletions = self.client.api.delete_stream(stream::iter(paths).boxed());
            let delete = async move {
                while let Some(result) = deletions.next().await {
                    match result.map_err(|error| classify(&error)) {
                        Err(failure) if failure.kind != StoreErrorKind::NotFound => {
                            return Err(failure);
                        }
                        _ => {}
                    }
                }
                Ok(())
            };
            self.within_deadline(delete).await?;
        }
        self.incomplete.abort_all(keys).await;
        Ok(())
    }

    /// Reads a missing object. The response to a HEAD request would have no error code.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        let Err(failure) = self.get(&self.probe, Some(0..1)).await else { return Ok(()) };
        // S3 denies the read of a missing object unless the user may list the bucket. Wrong credentials and a
        // missing bucket have other codes.
        let is_hidden = self.is_s3 && failure.code.as_deref() == Some("AccessDenied");
        if is_hidden || failure.kind == StoreErrorKind::NotFound { Ok(()) } else { Err(failure) }
    }

    async fn upload(&self, path: &Path, mut parts: Parts<'_>) -> Result<(), Failure> {
        let first = parts.next_part().await?;
        let is_catalog = path.as_ref().starts_with(&self.catalog_prefix);
        let attributes = if is_catalog { Attributes::new() } else { self.attributes.clone() };
        if parts.is_finished {
            let options = PutOptions::from(attributes);
            let put =
                self.write(|api| self.request(api.put_opts(path, first.clone(), options.clone())));
            return put.await.map(drop);
        }
        let (upload, second) =
            join(self.start_upload(path, &attributes, first), parts.next_part()).await;
        let upload = upload?;
        let result = async { self.send_parts(path, &upload, second?, parts).await }.await;
        if result.is_err() {
            self.incomplete.abort(path.clone(), upload.id).await;
        }
        result
    }

    /// Only a part shows whether the bucket requires checksums, but an upload must declare them when it starts.
    async fn start_upload(
        &self,
        path: &Path,
        attributes: &Attributes,
        first: PutPayload,
    ) -> Result<Upload<'_>, Failure> {
        let first = &first;
        let start = self.write(|api| async move {
            let options = PutMultipartOptions::from(attributes.clone());
            let id = self.request(api.create_multipart_opts(path, options)).await?;
            match self.request(api.put_part(path, &id, 0, first.clone())).await {
                Ok(first) => Ok(Upload { api, id, first }),
                Err(failure) => {
                    self.incomplete.abort(path.clone(), id).await;
                    Err(failure)
                }
            }
        });
        start.await
    }

    /// Sends each further part while it reads the next, and completes the upload.
    async fn send_parts(
        &self,
        path: &Path,
        upload: &Upload<'_>,
        mut part: PutPayload,
        mut parts: Parts<'_>,
    ) -> Result<(), Failure> {
        let Upload { api, id, first } = upload;
        let send = |index, part| self.request(api.put_part(path, id, index, part));
        let mut part_ids = vec![first.clone()];
        while !parts.is_finished {
            // Both must end before an abort, because a part in flight could outlive it.
            let (sent, next) = join(send(part_ids.len(), part), parts.next_part()).await;
            part_ids.push(sent?);
            part = next?;
        }
        part_ids.push(send(part_ids.len(), part).await?);
        self.request(api.complete_multipart(path, id, part_ids)).await.map(drop)
    }

    async fn download(&self, path: &Path, range: Option<Range<u64>>) -> Result<Snapshot, Failure> {
        let is_ranged = range.is_some();
        let options = GetOptions { range: range.map(GetRange::Bounded), ..GetOptions::default() };
        let response =
            self.client.api.get_opts(path, options).await.map_err(|error| classify(&error))?;
        let size = buffer_size(response.range.end.saturating_sub(response.range.start), is_ranged)?;
        let wrong_length = || {
            Failure::unavailable(format!("the response does not have the expected {size} bytes"))
        };
        let meta = &response.meta;
        let version = meta
            .e_tag
            .is_some()
            .then(|| UpdateVersion { e_tag: meta.e_tag.clone(), version: meta.version.clone() });
        let mut bytes = Vec::with_capacity(size);
        let mut chunks = response.into_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| classify(&error))?;
            if chunk.len() > size - bytes.len() {
                return Err(wrong_length());
            }
            bytes.extend_from_slice(&chunk);
        }
        if bytes.len() == size {
            Ok(Snapshot { content: bytes.into(), version })
        } else {
            Err(wrong_length())
        }
    }

    async fn request<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Failure> {
        match tokio::time::timeout(self.timeout, request).await {
            Ok(result) => result.map_err(|error| classify(&error)),
            Err(_) => Err(Failure::timed_out(self.timeout)),
        }
    }

    async fn within_deadline<T>(
        &self,
        operation: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let result = tokio::time::timeout(self.timeout, operation).await;
        result.unwrap_or_else(|_| Err(Failure::timed_out(self.timeout)))
    }
}

impl Parts<'_> {
    /// Returns the next part without copying it. Reads ahead to learn whether it is the last.
    async fn next_part(&mut self) -> Result<PutPayload, Failure> {
        let mut pieces: Vec<Bytes> = Vec::new();
        let mut missing = self.part_bytes;
        loop {
            while self.rest.is_empty() && !self.is_finished {
                match self.source.next_piece().await? {
                    Some(piece) => self.rest = piece,
                    None => self.is_finished = true,
                }
            }
            let length = missing.min(self.rest.len());
            if length == 0 {
                return Ok(pieces.into_iter().collect());
            }
            pieces.push(self.rest.split_to(length));
            missing -= length;
        }
    }
}

/// Returns the path whose object name is exactly `key`. `Path::from` would percent-encode it, and
/// `Path::parse` drops a slash at either end.
fn path(key: &str) -> Result<Path, Failure> {
    let is_exact = |path: &Path| !key.is_empty() && AsRef::<str>::as_ref(path) == key;
    Path::parse(key).ok().filter(is_exact).ok_or_else(|| {
        let cause = format!(
            "the key {key:?} is not supported: it has a leading, trailing or doubled slash, a \
             control character, or \".\" or \"..\" between slashes"
        );
        Failure::new(StoreErrorKind::Denied, cause)
    })
}

fn retry_config(config: &RemoteStorageConfig) -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig::default(),
        max_retries: RETRIES_MAX,
        retry_timeout: config.operation_timeout,
    }
}

/// Parses an endpoint. The error omits it, because it may contain credentials.
fn parse_endpoint(endpoint: &str) -> Result<Url, String> {
    require_printable("the endpoint", endpoint)?;
    let url = Url::parse(endpoint).map_err(|error| format!("invalid endpoint: {error}"))?;
    let is_plain = url.username().is_empty() && url.password().is_none() && url.query().is_none();
    if is_plain && matches!(url.scheme(), "http" | "https") {
        return Ok(url);
    }
    Err("the endpoint must be an http:// or https:// URL without a user or a query".to_owned())
}

/// Rejects a value that cannot be part of a URL or a header, because `object_store` panics on those.
fn require_printable(what: &str, value: &str) -> Result<(), String> {
    if value.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    Err(format!("{what} contains a space, a control character or a non-ASCII character"))
}
