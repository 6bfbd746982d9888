//! The [`ObjectStore`]: runs the operations of a bucket or a directory on its own runtime.

use std::num::NonZero;
use std::ops::Range;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use ottla_config::{Backend, RemoteStorageConfig};
use ottla_tiered::{ObjectBody, ObjectStore, OnDone, StoreError, StoreFingerprint};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::Dispatch;
use tracing::instrument::WithSubscriber;

use crate::cloud::{self, Bucket, Environment};
use crate::diagnosis::{Diagnosis, test_key};
use crate::directory::{self, Directory};
use crate::failure::Failure;
use crate::listing::{ListedObject, Page};
use crate::source::{UPLOADS_MAX, Uploads};
use crate::update::{self, Change, Conditions, Snapshot};

/// The blocking threads for callbacks and DNS lookups, which no hung disk can occupy.
const CALLBACK_THREADS: usize = 16;

/// How long closing a bucket waits for its threads. A DNS lookup cannot be cancelled.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Store {
    /// `None` once the store is closed.
    runtime: Mutex<Option<Runtime>>,
    /// Drops the tasks that it receives after the store is closed.
    handle: Handle,
    location: String,
    key_prefix: String,
    target: Target,
    uploads: Arc<Uploads>,
}

#[derive(Clone)]
enum Target {
    Bucket(Arc<Bucket>),
    Directory(Arc<Directory>),
}

impl Store {
    pub(crate) fn new(
        config: &RemoteStorageConfig,
        environment: &Environment,
    ) -> Result<Self, String> {
        let bucket = |client| Bucket::new(client, config).map(Arc::new).map(Target::Bucket);
        let target = match &config.backend {
            Backend::Directory(root) => Target::Directory(Arc::new(Directory::new(root, config)?)),
            Backend::S3(s3) => bucket(cloud::s3::client(s3, config, environment)?)?,
            Backend::Gcs(gcs) => bucket(cloud::gcs::client(gcs, config, environment)?)?,
            Backend::Azure(azure) => bucket(cloud::azure::client(azure, config, environment)?)?,
        };
        let (workers, buffered_bytes) = match &target {
            // A worker hashes a whole part at once, so downloads need a second one.
            Target::Bucket(bucket) => {
                let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
                (cores.clamp(2, 4), bucket.buffered_bytes())
            }
            Target::Directory(_) => (1, 0),
        };
        let runtime = Builder::new_multi_thread()
            .worker_threads(workers)
            .max_blocking_threads(directory::THREADS_MAX + UPLOADS_MAX + CALLBACK_THREADS)
            .thread_name("ottla-objects")
            .on_thread_start(ottla_platform::register_thread_heap)
            .enable_all()
            .build()
            .map_err(|error| format!("failed to start threads: {error}"))?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Mutex::new(Some(runtime)),
            location: config.backend.to_string(),
            key_prefix: config.key_prefix.clone(),
            target,
            uploads: Arc::new(Uploads::new(config, buffered_bytes)),
        })
    }

    /// Cancels the operations and waits for the threads; for a directory, until its last write has returned.
    pub(crate) fn close(&self) {
        let Some(runtime) = self.runtime.lock().take() else { return };
        match &self.target {
            Target::Bucket(_) => runtime.shutdown_timeout(CLOSE_TIMEOUT),
            Target::Directory(_) => drop(runtime),
        }
    }

    pub(crate) fn list(
        &self,
        prefix: &str,
        visit: &mut dyn FnMut(ListedObject),
    ) -> Result<(), StoreError> {
        let action = format!("list {prefix}* in {}", self.location);
        match &self.target {
            Target::Bucket(bucket) => self.visit_pages(&action, visit, |token| {
                let (bucket, prefix) = (Arc::clone(bucket), prefix.to_owned());
                async move { bucket.list(&prefix, token).await }
            }),
            Target::Directory(directory) => self.visit_pages(&action, visit, |walk| {
                let (directory, prefix) = (Arc::clone(directory), prefix.to_owned());
                async move { directory.list(prefix, walk).await }
            }),
        }
    }

    /// Reads one page at a time on the store's runtime, and visits it on the calling thread.
    fn visit_pages<Cursor: Send + 'static, Read>(
        &self,
        action: &str,
        visit: &mut dyn FnMut(ListedObject),
        read: impl Fn(Option<Cursor>) -> Read,
    ) -> Result<(), StoreError>
    where
        Read: Future<Output = Result<Page<Cursor>, Failure>> + Send + 'static,
    {
        let mut cursor = None;
        loop {
            let page = self.wait(action, read(cursor))?;
            page.objects.into_iter().for_each(&mut *visit);
            cursor = page.next;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    pub(crate) fn update(&self, key: &str, change: &mut Change<'_>) -> Result<(), StoreError> {
        let action = format!("update {key} in {}", self.location);
        let read = || {
            let (target, key) = (self.target.clone(), key.to_owned());
            self.wait(&action, async move {
                match target {
                    Target::Bucket(bucket) => bucket.snapshot(&key).await,
                    Target::Directory(directory) => {
                        Ok(Snapshot { content: directory.get(&key, None).await?, version: None })
                    }
                }
            })
        };
        let replace = |expected, content| {
            let (target, key) = (self.target.clone(), key.to_owned());
            self.wait(&action, async move {
                match target {
                    Target::Bucket(bucket) => bucket.replace(&key, expected, content).await,
                    Target::Directory(directory) => {
                        directory.replace(&key, expected, content).await
                    }
                }
            })
        };
        update::run(&action, change, read, replace)
    }

    pub(crate) fn try_conditions(&self, key: &str) -> Result<Conditions, StoreError> {
        let action = format!("try a conditional write of {key} in {}", self.location);
        let target = self.target.clone();
        let key = key.to_owned();
        self.wait(&action, async move {
            match target {
                Target::Bucket(bucket) => bucket.try_conditions(&key).await,
                Target::Directory(directory) => directory.try_conditions(&key).await,
            }
        })
    }

    pub(crate) fn diagnose(&self, config: &RemoteStorageConfig) -> Diagnosis {
        let (target, backend) = (self.target.clone(), config.backend.clone());
        let key = test_key(&config.key_prefix);
        let found = self.wait(&format!("check {}", self.location), async move {
            match target {
                Target::Bucket(bucket) => bucket.diagnose(&backend, &key).await,
                Target::Directory(directory) => {
                    let warning = directory.diagnose(&key).await?.warning(&backend.to_string());
                    Ok(Diagnosis { warnings: Vec::from_iter(warning), ..Diagnosis::default() })
                }
            }
        });
        found.unwrap_or_else(|error| Diagnosis::failed(format!("{error}; {}", error.remedy())))
    }

    /// Runs `operation` on the store's runtime, and blocks until it ends.
    fn wait<T: Send + 'static>(
        &self,
        action: &str,
        operation: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (sender, receiver) = mpsc::channel();
        self.submit(
            action.to_owned(),
            Box::new(move |result| drop(sender.send(result))),
            operation,
        );
        receiver
            .recv()
            .map_err(|_| Failure::unavailable("the store is closed").into_error(action))?
    }

    /// Runs `operation`, and then `then` on the blocking pool. `action` is worded to follow "failed to".
    fn submit<T: Send + 'static>(
        &self,
        action: String,
        then: OnDone<T>,
        operation: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) {
        let runtime = &self.handle;
        // `object_store` logs every retry at INFO, which would flood the log during an outage.
        let running = runtime.spawn(operation.with_subscriber(Dispatch::none()));
        runtime.spawn(async move {
            let result = match running.await {
                Ok(result) => result,
                Err(error) if error.is_cancelled() => return,
                Err(_) => Err(Failure::unavailable("internal error")),
            };
            let result = result.map_err(|failure| failure.into_error(&action));
            let called = tokio::task::spawn_blocking(move || then(result)).await;
            if called.is_err_and(|error| error.is_panic()) {
                tracing::error!("internal error after the attempt to {action}; restart the node");
            }
        });
    }
}

impl ObjectStore for Store {
    fn put(&self, key: String, body: Arc<dyn ObjectBody>, then: OnDone<()>) {
        let (target, uploads) = (self.target.clone(), Arc::clone(&self.uploads));
        self.submit(format!("upload {key} to {}", self.location), then, async move {
            let source = uploads.start(body).await;
            match target {
                Target::Bucket(bucket) => bucket.put(&key, &source).await,
                Target::Directory(directory) => directory.put(&key, &source).await,
            }
        });
    }

    fn get(&self, key: String, range: Option<Range<u64>>, then: OnDone<Bytes>) {
        let target = self.target.clone();
        self.submit(format!("read {key} from {}", self.location), then, async move {
            match target {
                Target::Bucket(bucket) => bucket.get(&key, range).await,
                Target::Directory(directory) => directory.get(&key, range).await,
            }
        });
    }

    fn has_bytes(&self, key: String, size: u64, then: OnDone<bool>) {
        let target = self.target.clone();
        self.submit(format!("read {key} from {}", self.location), then, async move {
            let last = Some(size.saturating_sub(1)..size);
            let byte = match target {
                Target::Bucket(bucket) => match bucket.size(&key).await? {
                    Some(actual) => return Ok(actual >= size),
                    None => bucket.get(&key, last).await?,
                },
                Target::Directory(directory) => directory.get(&key, last).await?,
            };
            Ok(!byte.is_empty())
        });
    }

    fn delete(&self, keys: Vec<String>, then: OnDone<()>) {
        let target = self.target.clone();
        let objects = match keys.as_slice() {
            [] => "no objects".to_owned(),
            [key] => key.clone(),
            [first, rest @ ..] => format!("{first} and {} more", rest.len()),
        };
        self.submit(format!("delete {objects} from {}", self.location), then, async move {
            match target {
                Target::Bucket(bucket) => bucket.delete(&keys).await,
                Target::Directory(directory) => directory.delete(&keys).await,
            }
        });
    }

    fn check(&self, then: OnDone<()>) {
        let target = self.target.clone();
        self.submit(format!("check {}", self.location), then, async move {
            match target {
                Target::Bucket(bucket) => bucket.check().await,
                Target::Directory(directory) => directory.check().await,
            }
        });
    }

    fn location(&self) -> &str {
        &self.location
    }

    fn fingerprint(&self) -> Option<StoreFingerprint> {
        let address = match &self.target {
            Target::Bucket(bucket) => {
                format!("{} {}", self.location, bucket.service().trim_end_matches('/'))
            }
            Target::Directory(directory) => directory.address()?,
        };
        let hash = |text: &str| {
            digest(&SHA256, text.as_bytes()).as_ref().first_chunk().copied().map(u64::from_be_bytes)
        };
        Some(StoreFingerprint { bucket: hash(&address)?, prefix: hash(&self.key_prefix)? })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // A plain drop would wait for the blocking pool, and panics on the thread of any runtime.
        if let Some(runtime) = self.runtime.get_mut().take() {
            runtime.shutdown_background();
        }
    }
}
