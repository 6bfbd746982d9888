//! Against the crate `kafka-protocol`, a codec that shares no line with ours: it must read what the
//! vectors hold and write the same bytes. It is fed valid bytes only, because it reserves memory for
//! whatever length is claimed.

use std::collections::BTreeSet;

use ottla_fixtures::second_codec::{MISREAD, OTHERS};

#[test]
fn both_codecs_agree_on_every_version_that_both_have() {
    let mut pairs = BTreeSet::new();
    for vector in ottla_fixtures::messages::vectors() {
        let Some(other) = OTHERS.iter().find(|other| other.name == vector.message) else {
            continue;
        };
        let versions = other.versions.min..=other.versions.max;
        if !versions.contains(&vector.version) || MISREAD.contains(&other.name) {
            continue;
        }
        pairs.insert((other.name, vector.version));
        let ours = (ottla_fixtures::messages::codec_of(&vector.message).round_trip)(
            vector.bytes.clone(),
            vector.version,
        );
        let theirs = (other.round_trip)(vector.bytes, vector.version);
        assert_eq!(ours.ok().and_then(Result::ok), theirs, "{}", vector.label);
        assert!(theirs.is_some(), "{}", vector.label);
    }
    let of_rpcs = |name: &str| name.ends_with("Request") || name.ends_with("Response");
    assert_eq!(pairs.iter().filter(|(name, _)| of_rpcs(name)).count(), 605);
    // Headers, control records and the consumer protocol.
    assert_eq!(pairs.iter().filter(|(name, _)| !of_rpcs(name)).count(), 17);
}
