//! Adds checksums to uploads once a bucket requires them, as S3 does with Object Lock.
//!
//! They are not the default, because they cost CPU time and not every compatible store accepts them.

use std::sync::atomic::Ordering::Relaxed;

use crate::cloud::{Api, Bucket};
use crate::failure::Failure;

impl Bucket {
    /// Runs `write`, and again with checksums if the store may have rejected it for their lack.
    pub(super) async fn write<'a, T, Write>(
        &'a self,
        write: impl Fn(&'a dyn Api) -> Write,
    ) -> Result<T, Failure>
    where
        Write: Future<Output = Result<T, Failure>>,
    {
        let with_checksums = self.client.with_checksums.as_deref();
        if let Some(api) = with_checksums
            && self.needs_checksums.load(Relaxed)
        {
            return write(api).await;
        }
        let failure = match write(&*self.client.api).await {
            Err(failure) if self.is_s3 && may_concern_checksums(&failure) => failure,
            result => return result,
        };
        let Some(api) = with_checksums else {
            let cause = format!(
                "{}; check rsm.config.storage.aws.checksum.check.enabled: Object Lock needs \
                 checksums, and some stores reject them",
                failure.cause
            );
            return Err(Failure { cause, ..failure });
        };
        write(api).await.inspect(|_| self.needs_checksums.store(true, Relaxed))
    }
}

fn may_concern_checksums(failure: &Failure) -> bool {
    failure.status == Some(400)
        && matches!(failure.code.as_deref(), Some("InvalidRequest" | "MissingContentMD5"))
}
