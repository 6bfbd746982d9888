//! The settings of a restored topic.

use ottla_config::{RestoreState, Settings};
use ottla_tiered::restore::TopicRecord;

use crate::client::text::shell_word;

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
    for (total, unknown) in [("retention.ms", LOCAL_RETENTION_MS), ("retention.bytes", AS_TOTAL)] {
        let local = format!("local.{total}");
        let effective = source
            .setting(&local)
            .filter(|it| *it != AS_TOTAL)
            .or(source.setting(total))
            .unwrap_or(unknown);
        set(
            &local,
            if is_copy_disabled || effective.starts_with('-') { AS_TOTAL } else { effective },
        );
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

/// Returns the command that applies the original retention, unless that was unlimited.
pub(super) fn confirmation(source: &TopicRecord<'_>) -> Option<String> {
    let flag = |key: &str| {
        let value = source.setting(key).filter(|value| !value.starts_with('-'))?;
        Some(format!(" -c {key}={}", shell_word(value)))
    };
    let flags = match source.definition {
        Some(_) => ["retention.ms", "retention.bytes"].into_iter().filter_map(flag).collect(),
        None => " -c retention.ms=MILLISECONDS".to_owned(),
    };
    (!flags.is_empty()).then(|| format!("ottla topic alter {}{flags}", shell_word(source.name)))
}
