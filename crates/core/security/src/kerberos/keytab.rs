//! Parses keytab files, which hold the long-term keys of principals.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Buf;

use super::crypto::{EncryptionType, Key};
use super::{KerberosError, Principal};

/// The supported keys of a keytab file.
#[derive(Debug, Clone, Default)]
pub struct Keytab(Vec<Entry>);

#[derive(Debug, Clone)]
struct Entry {
    principal: Principal,
    version: u32,
    key: Key,
}

/// The header of keytab format 5.2, which all current tools write.
const FORMAT: [u8; 2] = [5, 2];

impl Keytab {
    /// Parses a keytab, skipping keys of unsupported encryption types.
    ///
    /// # Errors
    /// The file is truncated or is not a keytab.
    pub fn parse(file: &[u8]) -> Result<Self, KerberosError> {
        let mut rest = file
            .strip_prefix(&FORMAT)
            .ok_or(KerberosError::Malformed("the file is not a keytab of format 5.2"))?;
        let truncated = KerberosError::Malformed("the keytab is truncated");
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let size = rest.try_get_i32().map_err(|_| truncated.clone())?;
            let len = size.unsigned_abs() as usize;
            let (entry, after) = rest.split_at_checked(len).ok_or_else(|| truncated.clone())?;
            rest = after;
            // A negative size marks a deleted entry.
            if size > 0 {
                read_entry(entry, &mut entries).ok_or_else(|| truncated.clone())?;
            }
        }
        Ok(Self(entries))
    }

    /// Whether the keytab has a key for the principal.
    #[must_use]
    pub fn has(&self, principal: &Principal) -> bool {
        self.entries(principal).next().is_some()
    }

    /// The entries of a principal or, if it has none, those whose name differs only in case.
    fn entries(&self, principal: &Principal) -> impl Iterator<Item = &Entry> {
        let has_exact = self.0.iter().any(|entry| entry.principal == *principal);
        self.0.iter().filter(move |entry| {
            if has_exact {
                entry.principal == *principal
            } else {
                entry.principal.eq_ignore_case(principal)
            }
        })
    }

    /// The principal's newest key of each encryption type, strongest first.
    pub(super) fn keys(&self, principal: &Principal) -> Vec<&Key> {
        let newest = |kind: EncryptionType| {
            let own = self.entries(principal);
            own.filter(|entry| entry.key.kind() == kind).max_by_key(|entry| entry.version)
        };
        EncryptionType::ALL.into_iter().filter_map(newest).map(|entry| &entry.key).collect()
    }

    /// The candidate keys for decrypting a ticket: those with its key version first, then the
    /// newest.
    pub(super) fn of_ticket(
        &self,
        principal: &Principal,
        kind: i32,
        version: Option<u32>,
    ) -> impl Iterator<Item = &Key> {
        let matching = |entry: &&Entry| entry.key.kind().number() == kind;
        let mut found: Vec<_> = self.entries(principal).filter(matching).collect();
        found.sort_by_key(|entry| (Some(entry.version) != version, u32::MAX - entry.version));
        found.into_iter().map(|entry| &entry.key)
    }
}

/// Lists the principals in the keytab.
impl fmt::Display for Keytab {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: BTreeSet<_> = self.0.iter().map(|entry| entry.principal.to_string()).collect();
        f.write_str(&names.into_iter().collect::<Vec<_>>().join(", "))
    }
}

/// Reads one entry, and adds it to `entries` if its key is supported. Returns `None` if it is truncated.
fn read_entry(mut entry: &[u8], entries: &mut Vec<Entry>) -> Option<()> {
    fn text(entry: &mut &[u8]) -> Option<String> {
        let len = entry.try_get_u16().ok()?;
        let (text, rest) = entry.split_at_checked(len.into())?;
        *entry = rest;
        Some(String::from_utf8_lossy(text).into_owned())
    }
    let parts = entry.try_get_u16().ok()?;
    let realm = text(&mut entry)?;
    let parts = (0..parts).map(|_| text(&mut entry)).collect::<Option<Vec<_>>>()?;
    // Skip the name type and the timestamp.
    entry = entry.get(8..)?;
    let short_version = entry.try_get_u8().ok()?;
    let kind = entry.try_get_u16().ok()?;
    let len = entry.try_get_u16().ok()?;
    let (key, mut rest) = entry.split_at_checked(len.into())?;
    // A 32-bit key version may follow. Unless it is zero, it replaces the 8-bit one.
    let version = rest.try_get_u32().ok().filter(|version| *version > 0);
    let key = Key::new(kind.into(), key).ok();
    let version = version.unwrap_or(short_version.into());
    entries.extend(key.map(|key| Entry { principal: Principal { parts, realm }, version, key }));
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kerberos::sample::keytab_file as file;

    #[test]
    fn a_name_in_another_case_matches_only_without_an_exact_match() {
        let file = file(&[("Alice@EXAM", 2, 17, &[1; 16]), ("alice@EXAM", 1, 17, &[2; 16])]);
        let keytab = Keytab::parse(&file).unwrap();
        let key =
            |name| keytab.keys(&Principal::parse(name, "")).first().map(|key| key.reveal()[0]);
        assert_eq!(["alice@EXAM", "ALICE@exam", "alice/x@EXAM"].map(key), [Some(2), Some(1), None]);
    }

    #[test]
    fn the_newest_key_comes_first_and_older_ones_fit_older_tickets() {
        let (old, new, long) = ([1; 16], [2; 16], [3; 32]);
        let mut file = file(&[
            ("kafka/host@EXAM", 300, 17, &old),
            ("kafka/host@EXAM", 301, 17, &new),
            ("kafka/host@EXAM", 301, 18, &long),
            ("kafka/host@EXAM", 301, 23, &old),
            ("other@EXAM", 9, 17, &old),
        ]);
        // Append a deleted entry.
        file.extend((-3i32).to_be_bytes());
        file.extend([0; 3]);
        let keytab = Keytab::parse(&file).unwrap();
        let principal = Principal::parse("kafka/host@EXAM", "");
        let keys: Vec<_> = keytab.keys(&principal).iter().map(|key| key.reveal()).collect();
        assert_eq!(keys, [&long[..], &new]);
        let matching = |version| {
            let found = keytab.of_ticket(&principal, 17, version);
            found.map(|key| key.reveal()[0]).collect::<Vec<_>>()
        };
        assert_eq!((matching(Some(300)), matching(None)), (vec![1, 2], vec![2, 1]));
        assert_eq!(keytab.to_string(), "kafka/host@EXAM, other@EXAM");
        assert!(keytab.has(&principal) && !keytab.has(&Principal::parse("kafka@EXAM", "")));
        for len in 0..file.len() {
            assert!(
                Keytab::parse(&file[..len]).map_or(0, |truncated| truncated.0.len()) <= 4,
                "{len}"
            );
        }
        assert!(Keytab::parse(b"").is_err() && Keytab::parse(&file[..9]).is_err());
    }
}
