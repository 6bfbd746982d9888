//! Bounds the names that clients choose, which may have 32 KiB, where a cache, a statistic or a label keeps them.

use std::borrow::Cow;

use sha2::{Digest, Sha256};

/// The longest name that stays as it is. Every valid topic name does.
const BYTES_MAX: usize = 256;

/// Returns `name`, or its start and a digest if it is too long. Different names stay different, because a shortened
/// name is itself too long to stay as it is.
#[must_use]
pub fn shortened(name: &str) -> Cow<'_, str> {
    if name.len() <= BYTES_MAX {
        return name.into();
    }
    let start = name.get(..name.floor_char_boundary(BYTES_MAX)).unwrap_or_default();
    let hash = hex::encode(Sha256::digest(name).get(..16).unwrap_or_default());
    format!("{start}…{hash}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_become_short_and_stay_different() {
        assert_eq!(shortened(&"a".repeat(BYTES_MAX)).len(), BYTES_MAX);
        for start in ["a".repeat(30_000), format!("a{}", "🦀".repeat(8000))] {
            let [one, other] =
                ["1", "2"].map(|end| shortened(&format!("{start}{end}")).into_owned());
            assert!((BYTES_MAX + 1..300).contains(&one.len()), "{one}");
            assert_ne!(one, other);
            assert_ne!(shortened(&one), one);
        }
    }
}
