//! The initial voters and feature levels that `ottla storage format` and `kafka-storage format` write.

use ottla_metadata::features::{self, KRAFT_VERSION, METADATA_VERSION, MetadataVersion};
use ottla_server::FirstVoters;

/// The initial voters from one of `--standalone`, `--no-initial-controllers` and `--initial-controllers`.
pub(crate) fn first_voters(
    is_standalone: bool,
    joins_others: bool,
    initial: Option<&str>,
) -> Result<FirstVoters, String> {
    match initial {
        Some(list) => FirstVoters::initial(list),
        None if is_standalone => Ok(FirstVoters::Standalone),
        None if joins_others => Ok(FirstVoters::Others),
        None => Ok(FirstVoters::Configured),
    }
}

/// The feature levels requested by `--release-version` and `--feature`.
pub(crate) fn levels(
    release: Option<&str>,
    requested: &[(String, String)],
) -> Result<Vec<(String, i16)>, String> {
    let mut levels = Vec::new();
    if let Some(release) = release {
        let version = MetadataVersion::from_name(release).ok_or_else(|| {
            let (oldest, latest) =
                (MetadataVersion::MINIMUM.name(), MetadataVersion::LATEST.name());
            format!(
                "unknown --release-version {release}; supported versions are {oldest} to {latest}"
            )
        })?;
        levels.push((METADATA_VERSION.to_owned(), version.0));
        if version != MetadataVersion::LATEST {
            // Use the requested release's defaults for the other features, not the latest defaults.
            let others = features::SUPPORTED_FEATURES.iter().map(|feature| feature.name);
            let others = others.filter(|name| ![METADATA_VERSION, KRAFT_VERSION].contains(name));
            levels.extend(others.map(|name| (name.to_owned(), level_of(name, version))));
        }
    }
    for (name, level) in requested {
        let feature = features::find(name).ok_or_else(|| {
            let known: Vec<_> =
                features::SUPPORTED_FEATURES.iter().map(|feature| feature.name).collect();
            format!("unknown --feature {name}; supported features are {}", known.join(", "))
        })?;
        let range = feature.min..=feature.max;
        let level = level.parse().ok().filter(|level| *level == 0 || range.contains(level));
        let level = level.ok_or_else(|| {
            format!("--feature {name}: expected a level from {} to {}", feature.min, feature.max)
        })?;
        if name == METADATA_VERSION && release.is_some() {
            return Err(
                "--release-version and --feature metadata.version are mutually exclusive".into()
            );
        }
        levels.retain(|(known, _)| known != name);
        levels.push((name.clone(), level));
    }
    Ok(levels)
}

/// A feature's level in a new cluster with this metadata version, including `kraft.version`.
pub(crate) fn level_of(name: &str, version: MetadataVersion) -> i16 {
    let since = |name| MetadataVersion::from_name(name).is_some_and(|since| version >= since);
    match name {
        KRAFT_VERSION => i16::from(since("3.9")),
        features::GROUP_VERSION => i16::from(since("4.0-IV0")),
        features::TRANSACTION_VERSION => 2 * i16::from(since("4.0-IV2")),
        features::ELR_VERSION => i16::from(since("4.1-IV0")),
        features::SHARE_VERSION => i16::from(since("4.2-IV0")) + i16::from(since("4.4-IV0")),
        features::STREAMS_VERSION => i16::from(since("4.2-IV1")),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_begins_with_the_feature_levels_that_kafka_gives_it() {
        // The levels that Kafka 4.4.0's `kafka-storage format --release-version` writes, in this order:
        // eligible leader replicas, group, share, streams, transaction.
        for (release, want) in [
            ("3.9", [0, 0, 0, 0, 0]),
            ("4.0-IV0", [0, 1, 0, 0, 0]),
            ("4.0", [0, 1, 0, 0, 2]),
            ("4.1", [1, 1, 0, 0, 2]),
            ("4.2-IV0", [1, 1, 1, 0, 2]),
            ("4.3", [1, 1, 1, 1, 2]),
            ("4.4-IV0", [1, 1, 2, 1, 2]),
            ("4.4", [1, 1, 2, 1, 2]),
        ] {
            let version = MetadataVersion::from_name(release).unwrap();
            let levels = features::SUPPORTED_FEATURES.iter().map(|feature| feature.name);
            let levels = levels.filter(|name| ![METADATA_VERSION, KRAFT_VERSION].contains(name));
            let levels: Vec<_> = levels.map(|name| level_of(name, version)).collect();
            assert_eq!(levels, want, "{release}");
        }
    }
}
