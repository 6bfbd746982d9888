//! Applies the steps of a plan. One subject at a time is in IMPORT mode.

use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::plan::{IMPORT, Step, is_read_only};
use crate::commands::schema::inventory::{
    Inventory, Slot, config_request, context_of, describe_scope, is_context, reserve_ids,
    setting_path,
};
use crate::commands::schema::path;
use crate::commands::schema::rest::{Response, Rest};
use crate::failure::{Failure, Outcome, exit_code, print_error};
use crate::runtime::{block_on, until_signal};

/// The most steps that a signal waits for.
const BATCH_STEPS_MAX: usize = 50;
const VERSION_SOFT_DELETED: u32 = 40406;

/// Held while a mode must be restored. It is fair, so a signal gets it before the next batch.
static BATCH: Mutex<()> = Mutex::const_new(());

/// The steps that a registry applied, and those that it rejected.
#[derive(Default)]
pub(super) struct Applied<'a> {
    pub(super) done: Vec<Step<'a>>,
    pub(super) rejected: Vec<(Step<'a>, String)>,
}

/// A registry's response to one step. Unlike a [`Failure`], a rejection lets the import continue.
enum Verdict {
    Accepted,
    Rejected(String),
}

pub(super) struct Writer<'a> {
    pub(super) rest: &'a mut dyn Rest,
    /// The registry before the first step.
    pub(super) before: &'a Inventory,
    pub(super) force: bool,
}

/// Makes SIGINT and SIGTERM end the process between two batches, or at once if repeated.
pub(super) fn defer_signals() {
    std::thread::spawn(|| {
        block_on(async {
            if let Err(signal @ Failure::Signal(_)) =
                until_signal(std::future::pending::<Outcome>()).await
            {
                let _batch = until_signal(async { Ok(BATCH.lock().await) }).await;
                print_error("ottla: the import was interrupted; repeat it to continue");
                std::process::exit(exit_code(&signal).into());
            }
        })
    });
}

impl Writer<'_> {
    pub(super) fn apply<'s>(&mut self, steps: &[Step<'s>]) -> Outcome<Applied<'s>> {
        let mut applied = Applied::default();
        let is_mode = |step: &Step<'_>| matches!(step, Step::Mode(..));
        let runs = steps.chunk_by(|a, b| a.scope() == b.scope() && is_mode(a) == is_mode(b));
        for batch in runs.flat_map(|run| run.chunks(BATCH_STEPS_MAX)) {
            let _batch = BATCH.blocking_lock();
            match batch.iter().find(|step| self.needs_import_mode(step)) {
                Some(step) => self.in_import_mode(step.scope(), batch, &mut applied)?,
                None => self.send_all(batch, &mut applied)?,
            }
        }
        Ok(applied)
    }

    fn needs_import_mode(&self, step: &Step<'_>) -> bool {
        let scope = step.scope();
        match step {
            Step::Register(..) => true,
            Step::Mode(..) | Step::Reserve(..) => false,
            Step::SoftDelete(_) | Step::Config(..) => {
                is_read_only(self.before.mode(scope))
                    || (!is_context(scope) && is_read_only(self.before.mode(&context_of(scope))))
            }
        }
    }

    fn in_import_mode<'s>(
        &mut self,
        scope: &str,
        batch: &[Step<'s>],
        applied: &mut Applied<'s>,
    ) -> Outcome {
        let result = match self.set_mode(scope, Some(IMPORT)) {
            Ok(Verdict::Accepted) => self.send_all(batch, applied),
            Ok(Verdict::Rejected(reason)) => {
                applied.rejected.extend(batch.iter().map(|step| (*step, reason.clone())));
                return Ok(());
            }
            Err(denied @ Failure::Access(_)) => return Err(denied),
            // The request may have taken effect.
            Err(failure) => Err(failure),
        };
        let restored = self.set_mode(scope, self.before.mode(scope).filter(|mode| *mode != IMPORT));
        let restored = restored.and_then(|verdict| match verdict {
            Verdict::Accepted => Ok(()),
            Verdict::Rejected(reason) => Err(Failure::Failed(reason)),
        });
        if restored.is_err() {
            print_error(format_args!(
                "ottla: {} may stay in IMPORT mode until you repeat the import",
                describe_scope(scope)
            ));
        }
        result.and(restored)
    }

    fn send_all<'s>(&mut self, batch: &[Step<'s>], applied: &mut Applied<'s>) -> Outcome {
        for step in batch {
            match self.send(step)? {
                Verdict::Accepted => applied.done.push(*step),
                Verdict::Rejected(reason) => applied.rejected.push((*step, reason)),
            }
        }
        Ok(())
    }

    fn send(&mut self, step: &Step<'_>) -> Outcome<Verdict> {
        match *step {
            Step::Register(slot, version) => {
                let target = format!("{}/versions?force={}", path(&slot.subject), self.force);
                let body = version.with_id_and("version", slot.number.into());
                match verdict_of(self.rest.send("POST", &target, &body)?)? {
                    Verdict::Accepted if version.is_deleted => self.soft_delete(slot),
                    Verdict::Accepted => Ok(Verdict::Accepted),
                    Verdict::Rejected(reason) => {
                        Ok(Verdict::Rejected(reason.replace("force=true", "--force")))
                    }
                }
            }
            Step::SoftDelete(slot) => self.soft_delete(slot),
            Step::Config(scope, config) => verdict_of(self.rest.send(
                "PUT",
                &setting_path("config", scope),
                &config_request(config.clone()),
            )?),
            Step::Reserve(context, id) => verdict_of(reserve_ids(self.rest, context, id)?),
            Step::Mode(scope, mode) => self.set_mode(scope, mode),
        }
    }

    fn soft_delete(&mut self, slot: &Slot) -> Outcome<Verdict> {
        let response = self.rest.send("DELETE", &slot.path(), &Value::Null)?;
        let is_retry =
            response.body.get("error_code").is_some_and(|code| *code == VERSION_SOFT_DELETED);
        if is_retry { Ok(Verdict::Accepted) } else { verdict_of(response) }
    }

    /// Sets the scope's own mode, or with `None` removes it.
    fn set_mode(&mut self, scope: &str, mode: Option<&str>) -> Outcome<Verdict> {
        let target = setting_path("mode", scope);
        if mode.is_some() {
            // Without `force`, entering IMPORT permanently deletes the soft-deleted versions.
            return verdict_of(self.rest.send(
                "PUT",
                &format!("{target}?force=true"),
                &json!({"mode": mode}),
            )?);
        }
        let response = self.rest.send("DELETE", &target, &Value::Null)?;
        if response.status == 404 { Ok(Verdict::Accepted) } else { verdict_of(response) }
    }
}

/// Fails if further requests would fare no better.
fn verdict_of(response: Response) -> Outcome<Verdict> {
    match response.status {
        403 => Err(Failure::Access(format!(
            "the destination registry denied the import: {}",
            response.message()
        ))),
        405 => Err(Failure::Access(
            "the destination registry does not support imports; check --registry".to_owned(),
        )),
        400.. => Ok(Verdict::Rejected(response.message())),
        _ => response.required().map(|_| Verdict::Accepted),
    }
}
