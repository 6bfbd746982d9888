//! Words the health issues of a listener's keys.

use ottla_config::BrokerConfig;
use ottla_security::tls::{Expiry, Need};
use rustls::pki_types::UnixTime;

use super::review::Defect;
use super::usage::Peers;
use super::{CAUTION_TIME, ListenerKeys, describe_error};

/// A certificate becomes a health issue when it expires within this many days and is also in the last quarter
/// of its lifetime.
const EXPIRY_WARNING_DAYS: i64 = 30;

/// A health issue with the cause `certificate`.
pub(super) struct Issue {
    pub(super) subject: String,
    pub(super) message: String,
    /// Whether the issue is listed first: a certificate in use has expired, or the node could not restart.
    pub(super) is_urgent: bool,
    /// Whether a certificate in use has expired, which is critical.
    pub(super) has_expired: bool,
}

/// The current issues of a listener's keys.
pub(super) fn of_listener(entry: &ListenerKeys, config: &BrokerConfig, peers: Peers) -> Vec<Issue> {
    let (listener, review, keys) = (&*entry.listener, entry.review(config, peers), entry.keys());
    let mut problems = review.problems(&keys);
    let is_presented = review.usage.serves || review.presents(&keys);
    let state = entry.state.lock();
    let mut all = Vec::new();
    let issue = |suffix: &str, messages: Vec<String>| {
        if messages.is_empty() {
            return None;
        }
        let subject = format!("{listener}{suffix}");
        Some(Issue {
            subject,
            message: messages.join(". Also, "),
            is_urgent: false,
            has_expired: false,
        })
    };

    let is_outage = |it: &&Expiry| is_presented && it.need == Need::Always && days_until(it) < 0;
    let due = keys.expiries.iter().filter(|it| is_due(it));
    let (expired, expiring): (Vec<_>, Vec<_>) = due.partition(is_outage);
    problems.retain(|problem| problem.defect != Defect::Validity || expired.is_empty());
    let expired = expired.iter().map(|it| describe(listener, it, is_presented));
    if let Some(outage) = issue(" (expired)", expired.collect()) {
        all.push(Issue { is_urgent: true, has_expired: true, ..outage });
    }

    let failed = state.problem.iter().map(|problem| {
        format!(
            "failed to reload the TLS keys of listener {listener}: {problem}; the previous keys \
             remain in use"
        )
    });
    all.extend(issue("", failed.collect()));

    let caution = state.caution.iter().filter(|(since, _)| since.elapsed() < CAUTION_TIME);
    let rejected = problems.iter().map(|problem| describe_error(config, listener, &problem.error));
    let cautions = caution.map(|(_, message)| message.clone());
    all.extend(issue(" (rejected)", rejected.chain(cautions).collect()));

    let hidden =
        state.hidden.iter().filter(|it| is_due(it)).map(|it| describe_hidden(listener, it));
    let expiring = expiring.iter().map(|it| describe(listener, it, is_presented));
    all.extend(issue(" (expiry)", expiring.chain(hidden).collect()));
    all
}

/// The days until the first of these certificates expires. One that peers may not need counts only until then.
pub(super) fn days_left<'a>(all: impl IntoIterator<Item = &'a Expiry>) -> Option<i64> {
    let counts = |it: &&Expiry| it.need != Need::Possibly || days_until(it) >= 0;
    all.into_iter().filter(counts).map(days_until).min()
}

fn describe(listener: &str, expiry: &Expiry, is_presented: bool) -> String {
    let has_expired = days_until(expiry) < 0;
    let effect = if has_expired { effect_of_expiry(expiry, is_presented) } else { "" };
    format!(
        "the certificate of listener {listener} {}{effect}: {} in {}; replace it. Ottla reloads key \
         files without a restart, but not its configuration file or environment",
        when(expiry),
        expiry.subject,
        expiry.store
    )
}

fn effect_of_expiry(expiry: &Expiry, is_presented: bool) -> &'static str {
    match expiry.need {
        Need::Always if is_presented => ", and clients reject it",
        Need::Always => ", which prevents the next start",
        Need::Anchor => ", and clients that check a trusted CA's validity period reject it",
        Need::Possibly => ", and any client that needs it fails",
    }
}

fn describe_hidden(listener: &str, expiry: &Expiry) -> String {
    format!(
        "the certificate that listener {listener} needs at the next start {}: {} in {}; replace it \
         too. A node starts with the stores of its configuration file, not with the dynamic ones",
        when(expiry),
        expiry.subject,
        expiry.store
    )
}

fn when(expiry: &Expiry) -> String {
    match days_until(expiry) {
        ..0 => "has expired".to_owned(),
        0 => "expires within a day".to_owned(),
        1 => "expires in a day".to_owned(),
        days => format!("expires in {days} days"),
    }
}

fn is_due(expiry: &Expiry) -> bool {
    expiry.lifetime.is_renewal_overdue(now_seconds()) && days_until(expiry) < EXPIRY_WARNING_DAYS
}

fn days_until(expiry: &Expiry) -> i64 {
    (expiry.not_after - now_seconds()).div_euclid(24 * 60 * 60)
}

fn now_seconds() -> i64 {
    i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}
