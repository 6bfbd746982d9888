//! Tries the operations that brokers need on a bucket, and names the permission of each that is denied.

use object_store::path::Path;
use object_store::{Attributes, PutMultipartOptions, PutOptions};
use ottla_config::Backend;
use ottla_tiered::StoreErrorKind;

use crate::cloud::{Bucket, path};
use crate::diagnosis::{CONTENT, Diagnosis};
use crate::failure::Failure;

/// An operation, worded to follow "failed to", and its permissions in each cloud.
struct Step {
    action: &'static str,
    s3: &'static str,
    gcs: &'static str,
}

/// Azure grants all operations with one role.
const AZURE: &str = "the role Storage Blob Data Contributor, or the SAS permissions rwd";

const READ: Step = Step {
    action: "read an object",
    s3: "s3:GetObject (with SSE-KMS, also kms:Decrypt)",
    gcs: "storage.objects.get",
};
const MISSING: Step = Step {
    action: "recognize a missing object",
    s3: "s3:ListBucket on the bucket",
    gcs: "storage.objects.get",
};
const UPLOAD: Step = Step {
    action: "upload an object",
    s3: "s3:PutObject (with SSE-KMS, also kms:GenerateDataKey)",
    gcs: "storage.objects.create",
};
const UPDATE: Step = Step {
    action: "try the conditional write of a takeover",
    s3: "s3:GetObject and s3:PutObject",
    gcs: "storage.objects.get, storage.objects.create and storage.objects.delete",
};
const PARTS: Step = Step {
    action: "replace an object with a multipart upload",
    s3: "s3:PutObject (with SSE-KMS, also kms:Decrypt)",
    gcs: "storage.multipartUploads.create and storage.objects.delete",
};
const START: Step = Step { action: "start a segment's upload", ..PARTS };
const SEARCH: Step = Step {
    action: "list multipart uploads",
    s3: "s3:ListBucketMultipartUploads on the bucket",
    gcs: "storage.multipartUploads.list",
};
const ABORT: Step = Step {
    action: "abort a multipart upload",
    s3: "s3:AbortMultipartUpload",
    gcs: "storage.multipartUploads.abort",
};
const DELETE: Step =
    Step { action: "delete an object", s3: "s3:DeleteObject", gcs: "storage.objects.delete" };

struct Trial<'a> {
    bucket: &'a Bucket,
    backend: &'a Backend,
    path: Path,
    found: Diagnosis,
}

impl Bucket {
    /// Writes and deletes `key`. Fails, before any write, if the bucket is missing or rejects the credentials.
    pub(crate) async fn diagnose(
        &self,
        backend: &Backend,
        key: &str,
    ) -> Result<Diagnosis, Failure> {
        let mut trial =
            Trial { bucket: self, backend, path: path(key)?, found: Diagnosis::default() };
        // The broker's service may have variables that this process lacks, and so another identity.
        if self.client.has_default_identity {
            trial.found.warnings.push(format!(
                "{backend}: access is not tested, because no setting or variable names credentials; \
                 run this command in the broker's environment, or test the machine's identity by \
                 setting ottla.remote.storage.metadata.endpoint to its metadata service"
            ));
            return Ok(trial.found);
        }
        // No object has the key yet. Without a permission, the store may report another error than `NotFound`.
        let hidden =
            self.get(key, Some(0..1)).await.err().filter(|it| it.kind != StoreErrorKind::NotFound);
        if let Some(failure) = hidden.as_ref().filter(|it| !lacks_permission(it)) {
            return Err(failure.clone());
        }
        trial.found.warnings.extend(hidden.map(|failure| trial.describe(&MISSING, failure)));
        trial.run().await;
        Ok(trial.found)
    }
}

impl Trial<'_> {
    async fn run(&mut self) {
        let (bucket, path) = (self.bucket, &self.path.clone());
        let put = bucket
            .write(|api| bucket.request(api.put_opts(path, CONTENT.into(), PutOptions::default())));
        match put.await {
            Ok(put) => {
                self.read().await;
                self.update().await;
                self.upload_parts().await;
                // Google Cloud Storage reports a version also without versioning.
                if put.version.is_some_and(|id| id != "null")
                    && !matches!(self.backend, Backend::Gcs(_))
                {
                    self.left_behind("noncurrent versions");
                }
            }
            Err(failure) => {
                let is_rejected = matches!(failure.status, Some(400..500));
                self.fail(&UPLOAD, failure);
                if is_rejected {
                    return;
                }
            }
        }
        if let Err(failure) = bucket.delete(&[path.to_string()]).await {
            self.fail(&DELETE, failure);
            self.left_behind("an object");
        }
    }

    async fn read(&mut self) {
        match self.bucket.get(self.path.as_ref(), Some(1..4)).await {
            Ok(bytes) if Some(&*bytes) == CONTENT.get(1..4) => {}
            Ok(_) => self.fail(&READ, Failure::unavailable("a range has the wrong content")),
            Err(failure) => self.fail(&READ, failure),
        }
    }

    /// Brokers work without conditional writes, so their lack is only a warning.
    async fn update(&mut self) {
        let warning = match self.bucket.try_conditions(self.path.as_ref()).await {
            Ok(found) => found.warning(&self.backend.to_string()),
            Err(failure) => Some(self.describe(&UPDATE, failure)),
        };
        self.found.warnings.extend(warning);
    }

    async fn upload_parts(&mut self) {
        let (bucket, path) = (self.bucket, &self.path.clone());
        let upload = async {
            let upload = bucket.start_upload(path, &Attributes::new(), CONTENT.into()).await?;
            let completion = upload.api.complete_multipart(path, &upload.id, vec![upload.first]);
            let completed = bucket.request(completion).await;
            if completed.is_err() {
                bucket.incomplete.abort(path.clone(), upload.id).await;
            }
            completed
        };
        match upload.await {
            Ok(_) => self.abort_upload().await,
            Err(failure) => {
                self.fail(&PARTS, failure);
                self.left_behind("an incomplete upload");
            }
        }
    }

    /// Only this upload has the segments' storage class. It never becomes an object, which would be billed
    /// for a minimum duration.
    async fn abort_upload(&mut self) {
        let (bucket, path) = (self.bucket, &self.path.clone());
        let Some(search) = &bucket.client.upload_search else { return };
        let options = PutMultipartOptions::from(bucket.attributes.clone());
        let id = match bucket.request(bucket.client.api.create_multipart_opts(path, options)).await
        {
            Ok(id) => id,
            Err(failure) if bucket.attributes.is_empty() || failure.status.is_none() => {
                return self.fail(&START, failure);
            }
            Err(failure) => {
                let error = failure.into_error(&format!("{} in {}", START.action, self.backend));
                return self
                    .found
                    .failures
                    .push(format!("{error}; change rsm.config.storage.s3.storage.class"));
            }
        };
        if let Err(failure) = bucket.within_deadline(search.find(path.as_ref())).await {
            self.found.warnings.push(self.describe(&SEARCH, failure));
        }
        if let Err(failure) = bucket.request(bucket.client.api.abort_multipart(path, &id)).await {
            self.found.warnings.push(self.describe(&ABORT, failure));
            self.left_behind("an incomplete upload");
        }
    }

    fn fail(&mut self, step: &Step, failure: Failure) {
        self.found.failures.push(self.describe(step, failure));
    }

    fn left_behind(&mut self, what: &str) {
        let Self { backend, path, found, .. } = self;
        found.warnings.push(format!(
            "this test may have left {what} at {backend}/{path}, which nothing needs"
        ));
    }

    fn describe(&self, step: &Step, failure: Failure) -> String {
        let is_forbidden = failure.kind == StoreErrorKind::Denied;
        let error = failure.into_error(&format!("{} in {}", step.action, self.backend));
        let permission = match self.backend {
            Backend::S3(_) => Some(step.s3),
            Backend::Gcs(_) => Some(step.gcs),
            Backend::Azure(_) => Some(AZURE),
            Backend::Directory(_) => None,
        };
        if is_forbidden && let Some(permission) = permission {
            return format!("{error}; grant {permission}");
        }
        format!("{error}; {}", error.remedy())
    }
}

fn lacks_permission(failure: &Failure) -> bool {
    matches!(failure.code.as_deref(), Some("AccessDenied" | "AuthorizationPermissionMismatch"))
}
