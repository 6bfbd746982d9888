//! The settings of a restored topic.

use ottla_config::{RestoreState, Settings};
use ottla_tiered::restore::TopicRecord;

use crate::client::text::shell_word;
use crate::client::units::plain_value;
use crate::shared::servers::Selection;

/// The local retention if the original one is unknown: a day.
const LOCAL_RETENTION_MS: &str = "86400000";
/// The local retention that equals the total retention.
const AS_TOTAL: &str = "-2";

/// Returns the original settings with unlimited retention. The local retention keeps its effect, so that the
/// disks do not fill meanwhile.
pub(super) fn restored(
    source: &TopicRecord<'_>,
    overrides: &[(String, String)],
    state: RestoreState,
) -> Settings {
    let mut settings = source.definition.map(|topic| topic.settings.clone()).unwrap_or_default();
    // Throttles name the brokers of the original cluster.
    settings.retain(|key, _| !key.ends_with(".throttled.replicas"));
    let mut set = |key: &str, value: &str| settings.insert(key.to_owned(), value.to_owned());
    let policy = source.setting("cleanup.policy").filter(|policy| !policy.contains("compact"));
    set("cleanup.policy", policy.unwrap_or("delete"));
    let is_copy_disabled =
        source.setting("remote.log.copy.disable").is_some_and(|it| it.eq_ignore_ascii_case("true"));
    for (total, local_if_unknown) in
        [("retention.ms", LOCAL_RETENTION_MS), ("retention.bytes", AS_TOTAL)]
    {
        let local = format!("local.{total}");
        let mut effective =
            own_local(source, total).or(source.setting(total)).unwrap_or(local_if_unknown);
        let follows_override = source.definition.is_some()
            && own_local(source, total).is_none()
            && is_limited_by(overrides, total);
        let is_unlimited = effective.starts_with('-');
        // `remote.log.copy.disable` requires the local retention to equal the total retention.
        if is_copy_disabled || is_unlimited || follows_override {
            effective = AS_TOTAL;
        }
        set(&local, effective);
        set(total, "-1");
    }
    settings.extend(overrides.iter().cloned());
    settings.extend(required(state));
    settings
}

/// The settings without which the controller rejects a restore.
pub(super) fn required(state: RestoreState) -> Settings {
    let pairs = [("remote.storage.enable", "true"), (RestoreState::KEY, state.name())];
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// Returns the command that applies the original retention, unless that was unlimited. A local retention that has
/// stood in for it follows it again, so that it does not prevent a later decrease.
pub(super) fn confirmation(
    source: &TopicRecord<'_>,
    overrides: &[(String, String)],
    selection: &Selection,
) -> Option<String> {
    let mut flags = String::new();
    for total in ["retention.ms", "retention.bytes"] {
        let Some(value) = source.setting(total).filter(|value| !value.starts_with('-')) else {
            continue;
        };
        // The command rejects a short retention without a unit.
        let unit = if plain_value(total, value).is_err() { "ms" } else { "" };
        flags += &format!(" -c {total}={}{unit}", shell_word(value));
        let local = format!("local.{total}");
        if own_local(source, total).is_none() && overrides.iter().all(|(key, _)| *key != local) {
            flags += &format!(" -c {local}={AS_TOTAL}");
        }
    }
    if source.definition.is_none() {
        flags += " -c retention.ms=MILLISECONDS";
    }
    let words = format!("topic alter{flags} -- {}", shell_word(source.name));
    (!flags.is_empty()).then(|| selection.command(&words))
}

/// The original's local limit that belongs to the setting `total`, unless it followed that setting.
fn own_local<'a>(source: &TopicRecord<'a>, total: &str) -> Option<&'a str> {
    source.setting(&format!("local.{total}")).filter(|value| *value != AS_TOTAL)
}

fn is_limited_by(overrides: &[(String, String)], total: &str) -> bool {
    overrides.iter().any(|(key, value)| key == total && !value.starts_with('-'))
}
