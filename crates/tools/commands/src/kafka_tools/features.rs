//! `kafka-features`.

use std::collections::BTreeMap;

use ottla_metadata::features::{self, METADATA_VERSION, MetadataVersion};
use ottla_protocol::messages::ApiVersionsResponse;

use super::error::message_of;
use super::options::{
    BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, long_names,
};
use super::terminal::print_line;
use super::{Exit, exit, invalid, join_with, parse, with_cluster};
use crate::client::admin::cluster::UpgradeType;
use crate::failed;
use crate::failure::Outcome;
use crate::io::output::Out;
use crate::storage_format::level_of;

pub(super) const SPEC: Spec = Spec {
    about: "usage: kafka-features [--bootstrap-server HOST:PORT] \
            {describe,upgrade,downgrade,disable,version-mapping,feature-dependencies} ...",
    flags: &[
        ("dry-run", "With upgrade, downgrade and disable: only validate the change"),
        ("unsafe", "With downgrade and disable: allow the loss of metadata"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        BOOTSTRAP_CONTROLLER,
        ("feature", "A feature as NAME=LEVEL, or NAME with disable; may be repeated"),
        ("metadata", "Deprecated: the metadata.version, such as 4.3-IV0"),
        ("node-id", "With describe: the node to query"),
        ("release-version", "Use the feature levels of this release, such as 4.3"),
    ],
    optional: &[],
};

/// The kind of feature update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Upgrade,
    Downgrade,
    Disable,
}

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, &long_names(arguments, &[("-h", "--help")]))?;
    let wrong = |text: &str| {
        exit(Err(invalid(format!("Command line error: {text}. Type --help for help."))))
    };
    let Some(command) = options.words.first() else { return wrong("too few arguments") };
    let needs_cluster = !["version-mapping", "feature-dependencies"].contains(&command.as_str());
    if needs_cluster && options.has("bootstrap-controller") == options.has("bootstrap-server") {
        return wrong("You must specify either --bootstrap-controller or --bootstrap-server.");
    }
    match command.as_str() {
        "describe" => exit(describe(&options)),
        "upgrade" => exit(update(&options, Change::Upgrade)),
        "downgrade" => exit(update(&options, Change::Downgrade)),
        "disable" => exit(update(&options, Change::Disable)),
        "version-mapping" => exit(super::storage::version_mapping(&options)),
        "feature-dependencies" => exit(dependencies(&options)),
        other => wrong(&format!("invalid choice: '{other}'")),
    }
}

fn describe(options: &Options) -> Outcome {
    let node = options.number::<i32>("node-id")?;
    with_cluster(options, async |cluster, out| {
        out.text(&levels(&cluster.describe_features(node).await?))
    })
}

/// Formats one line per feature.
fn levels(response: &ApiVersionsResponse) -> String {
    let finalized: BTreeMap<&str, i16> =
        response.finalized_features.iter().map(|f| (&*f.name, f.max_version_level)).collect();
    let epoch = response.finalized_features_epoch;
    let epoch = if epoch < 0 { "-".to_owned() } else { epoch.to_string() };
    let lines = response.supported_features.iter().map(|feature| {
        let name = &*feature.name;
        let level = |level: i16| match name {
            METADATA_VERSION => MetadataVersion(level).name().to_owned(),
            _ => level.to_string(),
        };
        format!(
            "Feature: {name:<42}SupportedMinVersion: {:<17}SupportedMaxVersion: \
             {:<17}FinalizedVersionLevel: {:<17}Epoch: {epoch}\n",
            level(feature.min_version),
            level(feature.max_version),
            level(finalized.get(name).copied().unwrap_or(0)),
        )
    });
    let mut lines: Vec<_> = lines.collect();
    lines.sort_unstable();
    lines.concat()
}

/// The features to change with their new levels.
fn wanted(options: &Options, change: Change) -> Outcome<BTreeMap<String, i16>> {
    let version =
        |name: &str| MetadataVersion::from_name(name).ok_or_else(|| invalid(unknown_version(name)));
    let mut levels = BTreeMap::new();
    if let Some(release) = options.value("release-version") {
        if options.has("metadata") || options.has("feature") {
            return Err(invalid("Can not specify `release-version` with other feature flags."));
        }
        let version = version(release)?;
        levels.insert(METADATA_VERSION.to_owned(), version.0);
        let others =
            features::SUPPORTED_FEATURES.iter().filter(|feature| feature.name != METADATA_VERSION);
        let others = others.map(|f| (f.name.to_owned(), level_of(f.name, version)));
        // As in Kafka, an upgrade leaves a feature alone that the release does not enable.
        levels.extend(others.filter(|(_, level)| change != Change::Upgrade || *level > 0));
    }
    if let Some(name) = options.value("metadata") {
        levels.insert(METADATA_VERSION.to_owned(), version(name)?.0);
    }
    for text in options.values("feature") {
        let (name, level) = match change {
            Change::Disable => (text, 0),
            _ => pair(text)?,
        };
        if levels.insert(name.trim().to_owned(), level).is_some() {
            return Err(invalid(format!("Feature {name} was specified more than once.")));
        }
    }
    if levels.is_empty() {
        let verb = format!("{change:?}").to_lowercase();
        return Err(invalid(format!("You must specify at least one feature to {verb}")));
    }
    Ok(levels)
}

/// Parses `feature=level`.
fn pair(text: &str) -> Outcome<(&str, i16)> {
    let wrong = |why: &str| invalid(format!("Can't parse feature=level string {text}: {why}"));
    let (name, level) = text.split_once('=').ok_or_else(|| wrong("equals sign not found."))?;
    let level = level.trim().parse().map_err(|_| wrong("the level is not a number."))?;
    Ok((name.trim(), level))
}

fn unknown_version(name: &str) -> String {
    let known = (MetadataVersion::MINIMUM.0..=MetadataVersion::LATEST.0).map(MetadataVersion);
    let known = join_with(known.map(MetadataVersion::name), ", ");
    format!("Unknown metadata.version '{name}'. Supported metadata.version are: {known}")
}

fn update(options: &Options, change: Change) -> Outcome {
    if options.has("metadata") {
        print_line(" `metadata` flag is deprecated and may be removed in a future release.")?;
    }
    let levels = wanted(options, change)?;
    let dry = options.has("dry-run");
    let upgrade_type = match (change, options.has("unsafe")) {
        (Change::Upgrade, _) => UpgradeType::Upgrade,
        (_, false) => UpgradeType::SafeDowngrade,
        (_, true) => UpgradeType::UnsafeDowngrade,
    };
    with_cluster(options, async |cluster, out| {
        let results = cluster.update_features(&levels, upgrade_type, dry).await?;
        let mut failures = 0;
        for ((name, level), result) in levels.iter().zip(results) {
            let why = result.as_ref().err().map(message_of);
            failures += usize::from(why.is_some());
            out.line(&outcome(name, *level, change, dry, why.as_deref()))?;
        }
        match failures {
            0 => Ok(()),
            _ => Err(failed(format!("{failures} out of {} operation(s) failed.", levels.len()))),
        }
    })
}

/// Formats one feature update in Kafka's wording. `why` is its error, if any, and `dry` means `--dry-run`.
fn outcome(name: &str, level: i16, change: Change, dry: bool, why: Option<&str>) -> String {
    let (verb, done, to) = match change {
        Change::Upgrade => ("upgrade", "upgraded", format!(" to {level}")),
        Change::Downgrade => ("downgrade", "downgraded", format!(" to {level}")),
        Change::Disable => ("disable", "disabled", String::new()),
    };
    match (why, dry) {
        (None, true) => format!("{name} can be {done}{to}."),
        (None, false) => format!("{name} was {done}{to}."),
        (Some(why), true) => format!("Can not {verb} {name}{to}. {why}"),
        (Some(why), false) => format!("Could not {verb} {name}{to}. {why}"),
    }
}

/// Prints the dependencies of feature levels. In Kafka 4.4, only one feature has any.
fn dependencies(options: &Options) -> Outcome {
    let mut out = Out::for_kafka_tool();
    let features_given = options.values("feature");
    if features_given.is_empty() {
        return Err(invalid("argument --feature is required"));
    }
    for text in features_given {
        let (name, level) = pair(text)?;
        let feature = features::find(name);
        let feature = feature.ok_or_else(|| invalid(format!("Unknown feature: {name}")))?;
        if level != 0 && !(feature.min..=feature.max).contains(&level) {
            return Err(invalid(format!("No feature:{name} with feature level {level}")));
        }
        let release = |version: MetadataVersion| format!("{} ({})", version.0, version.name());
        let shown = match name {
            METADATA_VERSION => release(MetadataVersion(level)),
            _ => level.to_string(),
        };
        match MetadataVersion::from_name("4.0-IV1") {
            Some(since) if name == features::ELR_VERSION && level > 0 => {
                out.line(&format!("{name}={shown} requires:"))?;
                out.line(&format!("    {METADATA_VERSION}={}", release(since)))?;
            }
            _ => out.line(&format!("{name}={shown} has no dependencies."))?,
        }
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels_of(line: &str, change: Change) -> Result<BTreeMap<String, i16>, String> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let options = Options::parse(&SPEC, &words).unwrap();
        wanted(&options, change).map_err(|failure| failure.to_string())
    }

    #[test]
    fn a_release_stands_for_the_levels_of_all_features() {
        let levels = levels_of("--release-version 4.0", Change::Downgrade).unwrap();
        assert_eq!(levels.len(), features::SUPPORTED_FEATURES.len());
        let levels = levels_of("--release-version 4.0", Change::Upgrade).unwrap();
        assert!(levels.values().all(|level| *level > 0), "{levels:?}");
        assert_eq!((levels["metadata.version"], levels["transaction.version"]), (25, 2));
        let levels = levels_of("--feature a=1 --feature b=2", Change::Downgrade).unwrap();
        assert_eq!(levels, BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), 2)]));
        let levels = levels_of("--feature a", Change::Disable).unwrap();
        assert_eq!(levels, BTreeMap::from([("a".to_owned(), 0)]));
    }

    #[test]
    fn levels_that_cannot_be_read_are_rejected() {
        let error = |line| levels_of(line, Change::Upgrade).unwrap_err();
        assert!(error("--feature x").ends_with("equals sign not found."));
        assert!(error("--release-version 1.0").starts_with("Unknown metadata.version '1.0'"));
        assert!(error("--feature a=1 --feature a=2").contains("more than once"));
        assert!(error("--dry-run").contains("at least one feature to upgrade"));
    }
}
