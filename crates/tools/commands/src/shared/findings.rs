//! The results of the checks of `ottla doctor` and `ottla migrate check`, and their output.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::client::advice::with_selection;
use crate::failure::Outcome;
use crate::io::output::{Format, Out, table};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ok,
    Warning,
    Failed,
}

impl Verdict {
    const fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "WARNING",
            Self::Failed => "FAILED",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) verdict: Verdict,
    pub(crate) check: &'static str,
    pub(crate) found: String,
    pub(crate) advice: Option<&'static str>,
    /// The health model's cause, if the finding comes from there.
    pub(crate) cause: Option<String>,
    /// The node that reported a node-local issue about itself.
    pub(crate) node: Option<i32>,
}

impl Finding {
    pub(crate) fn ok(check: &'static str, found: impl Into<String>) -> Self {
        Self {
            verdict: Verdict::Ok,
            check,
            found: found.into(),
            advice: None,
            cause: None,
            node: None,
        }
    }

    pub(crate) fn warning(check: &'static str, found: String, advice: &'static str) -> Self {
        Self { verdict: Verdict::Warning, advice: Some(advice), ..Self::ok(check, found) }
    }

    pub(crate) fn failed(check: &'static str, found: String, advice: &'static str) -> Self {
        Self { verdict: Verdict::Failed, advice: Some(advice), ..Self::ok(check, found) }
    }

    /// Creates a finding for a health issue that the node reported. `found` includes the node's advice.
    pub(crate) fn reported(check: &'static str, found: String, is_critical: bool) -> Self {
        let verdict = if is_critical { Verdict::Failed } else { Verdict::Warning };
        Self { verdict, ..Self::ok(check, found) }
    }

    /// Creates a finding for a cause of the health model.
    pub(crate) fn of_cause(
        check: &'static str,
        cause: &str,
        verdict: Verdict,
        message: &str,
    ) -> Self {
        Self {
            verdict,
            cause: Some(cause.to_owned()),
            ..Self::ok(check, format!("[{cause}] {message}"))
        }
    }

    fn value(&self) -> Value {
        json!({
            "result": self.verdict.label(),
            "check": self.check,
            "found": with_selection(&self.found),
            "advice": self.advice.map(with_selection),
            "cause": self.cause,
        })
    }
}

pub(crate) fn show(findings: &[Finding], out: &mut Out) -> Outcome {
    let mut rows: Vec<_> = findings.iter().map(Finding::value).collect();
    if out.format != Format::Table {
        return out.report(&Value::Array(rows), String::new);
    }
    // Show "log-in" as "authentication" in the table. JSON keeps "log-in", because that value is released.
    for check in rows.iter_mut().filter_map(|row| row.get_mut("check")) {
        if check.as_str() == Some("log-in") {
            *check = Value::from("authentication");
        }
    }
    out.text(&table(&["result", "check", "found"], &rows))?;
    if findings.iter().all(|finding| finding.verdict == Verdict::Ok) {
        return out.line("\nAll checks passed.");
    }
    out.line("")?;
    let mut shown = BTreeSet::new();
    let advice = findings
        .iter()
        .filter_map(|one| Some((one.cause.as_deref().unwrap_or(one.check), one.advice?)));
    let mut advice = advice.filter(|pair| shown.insert(*pair));
    advice.try_for_each(|(check, advice)| out.line(&format!("{check}: {}", with_selection(advice))))
}
