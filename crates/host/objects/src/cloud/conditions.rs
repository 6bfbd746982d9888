//! Conditional writes, and the trial that shows in which form a bucket enforces them.
//!
//! Only the trial, on a scratch object, chooses the form. A condition that fails on any other object is a lost race.

use std::time::Duration;

use bytes::Bytes;
use object_store::{PutMode, PutPayload, UpdateVersion};

use crate::cloud::{Bucket, path};
use crate::failure::Failure;
use crate::update::{Conditions, Replaced, Snapshot, random};

/// Google Cloud Storage responds with 429 to more than one write of an object per second.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
const BUSY_ATTEMPTS_MAX: usize = 5;

/// How a write states the version that it expects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Form {
    /// The ETag as the store has returned it.
    #[default]
    Standard,
    /// The ETag without its quotes, which Ceph's gateway requires.
    Unquoted,
    Unconditional,
}

/// What the store did with a write of the trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Written,
    Rejected,
    NotImplemented,
}

impl Form {
    /// `expected` is `None` for a missing object. A snapshot without a version allows no condition.
    fn mode(self, expected: Option<&Snapshot>) -> PutMode {
        match (self, expected.map(|it| it.version.clone())) {
            (Self::Unconditional, _) | (_, Some(None)) => PutMode::Overwrite,
            (_, None) => PutMode::Create,
            (Self::Standard, Some(Some(version))) => PutMode::Update(version),
            (Self::Unquoted, Some(Some(version))) => {
                let e_tag = version.e_tag.map(|tag| tag.trim_matches('"').to_owned());
                PutMode::Update(UpdateVersion { e_tag, ..version })
            }
        }
    }
}

impl Bucket {
    /// Writes an object if it is still as `expected`.
    pub(crate) async fn replace(
        &self,
        key: &str,
        expected: Option<Snapshot>,
        content: Bytes,
    ) -> Result<Replaced, Failure> {
        let mode = self.condition_form.lock().mode(expected.as_ref());
        match self.put_with(key, &mode, content).await {
            Ok(()) if mode == PutMode::Overwrite => Ok(Replaced::Unconditionally),
            Ok(()) => Ok(Replaced::Atomically),
            Err(failure) if is_unmet(&failure) || is_busy(&failure) => Ok(Replaced::Conflict),
            Err(failure) => Err(failure),
        }
    }

    /// Chooses the form for [`Self::replace`] by writing the scratch object `key`, which the caller deletes.
    pub(crate) async fn try_conditions(&self, key: &str) -> Result<Conditions, Failure> {
        self.try_write(key, &PutMode::Overwrite).await?;
        let (form, found) = match self.try_form(key, Form::Standard).await? {
            Conditions::Enforced => (Form::Standard, Conditions::Enforced),
            Conditions::Rejected
                if self.try_form(key, Form::Unquoted).await? == Conditions::Enforced =>
            {
                (Form::Unquoted, Conditions::Enforced)
            }
            found => (Form::Unconditional, found),
        };
        // A missing object is created under another kind of condition. The scratch object exists, so the store must
        // reject this write.
        let (form, found) = match (found, self.try_write(key, &PutMode::Create).await?) {
            (Conditions::Enforced, Effect::Written) => (form, Conditions::Missing),
            (Conditions::Enforced, Effect::NotImplemented) => {
                (Form::Unconditional, Conditions::Missing)
            }
            _ => (form, found),
        };
        *self.condition_form.lock() = form;
        Ok(found)
    }

    /// Writes twice with one condition, which holds only the first time.
    async fn try_form(&self, key: &str, form: Form) -> Result<Conditions, Failure> {
        let mode = form.mode(Some(&self.snapshot(key).await?));
        Ok(match self.try_write(key, &mode).await? {
            Effect::Rejected => Conditions::Rejected,
            Effect::Written if self.try_write(key, &mode).await? == Effect::Rejected => {
                Conditions::Enforced
            }
            Effect::Written | Effect::NotImplemented => Conditions::Missing,
        })
    }

    async fn try_write(&self, key: &str, mode: &PutMode) -> Result<Effect, Failure> {
        let content = Bytes::from(format!("ottla {:016x}", random()));
        let mut result = self.put_with(key, mode, content.clone()).await;
        for _ in 1..BUSY_ATTEMPTS_MAX {
            if !result.as_ref().is_err_and(is_busy) {
                break;
            }
            tokio::time::sleep(BUSY_PAUSE).await;
            result = self.put_with(key, mode, content.clone()).await;
        }
        match result {
            Ok(()) => Ok(Effect::Written),
            Err(failure) if *mode == PutMode::Overwrite => Err(failure),
            Err(failure) if is_unimplemented(&failure) => Ok(Effect::NotImplemented),
            // The client repeats a write whose response was lost, and the repetition fails its condition.
            Err(failure) if is_unmet(&failure) => {
                let is_written = self.snapshot(key).await?.content == content;
                Ok(if is_written { Effect::Written } else { Effect::Rejected })
            }
            Err(failure) => Err(failure),
        }
    }

    async fn put_with(&self, key: &str, mode: &PutMode, content: Bytes) -> Result<(), Failure> {
        let path = &path(key)?;
        let content = &PutPayload::from(content);
        let put = self.write(move |api| {
            self.request(api.put_opts(path, content.clone(), mode.clone().into()))
        });
        put.await.map(drop)
    }
}

fn is_unmet(failure: &Failure) -> bool {
    matches!(failure.status, Some(304 | 412))
        || matches!(
            failure.code.as_deref(),
            Some("BlobAlreadyExists" | "NoSuchKey" | "BlobNotFound")
        )
}

fn is_busy(failure: &Failure) -> bool {
    failure.status == Some(429)
        || matches!(
            failure.code.as_deref(),
            Some("ConditionalRequestConflict" | "OperationAborted")
        )
}

fn is_unimplemented(failure: &Failure) -> bool {
    failure.status == Some(501) || failure.code.as_deref() == Some("NotImplemented")
}
