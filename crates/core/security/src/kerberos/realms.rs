//! Reads the default realm, the KDC addresses, the host-to-realm mapping and the encryption types from `krb5.conf`.

use std::collections::BTreeMap;

/// The default port of a KDC.
const PORT: u16 = 88;

/// The realm settings of `krb5.conf`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Realms {
    /// `default_realm`, which applies to principals that name no realm.
    pub default: Option<String>,
    kdcs: BTreeMap<String, Vec<String>>,
    /// The section `[domain_realm]`: maps a `host`, `domain` or `.domain` to its realm.
    domains: BTreeMap<String, String>,
    default_tgs_enctypes: Option<String>,
    permitted_enctypes: Option<String>,
}

impl Realms {
    /// Parses `krb5.conf`, ignoring unrelated settings. The caller must have expanded `include`
    /// lines.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut realms = Self::default();
        let (mut section, mut realm) = (String::new(), None);
        for line in text.lines().map(str::trim) {
            if line.starts_with(['#', ';']) {
                continue;
            }
            if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
                (section, realm) = (name.to_owned(), None);
            }
            if line.starts_with('}') {
                realm = None;
            }
            let Some((name, value)) = line.split_once('=') else { continue };
            let (name, value) = (name.trim(), value.trim().trim_matches('"'));
            match (section.as_str(), &realm) {
                ("libdefaults", _) if name == "default_realm" => {
                    realms.default.get_or_insert_with(|| value.to_owned());
                }
                ("libdefaults", _) if name == "default_tgs_enctypes" => {
                    realms.default_tgs_enctypes.get_or_insert_with(|| value.to_owned());
                }
                ("libdefaults", _) if name == "permitted_enctypes" => {
                    realms.permitted_enctypes.get_or_insert_with(|| value.to_owned());
                }
                ("realms", None) if value.starts_with('{') => realm = Some(name.to_owned()),
                ("realms", Some(realm)) if name == "kdc" => {
                    realms.kdcs.entry(realm.clone()).or_default().push(value.to_owned());
                }
                ("domain_realm", _) => {
                    realms.domains.insert(name.to_lowercase(), value.to_owned());
                }
                _ => {}
            }
        }
        realms
    }

    /// The list of encryption types for a service ticket's session key; empty if none is set.
    #[must_use]
    pub(crate) fn session_key_types(&self) -> &str {
        self.default_tgs_enctypes
            .as_deref()
            .or(self.permitted_enctypes.as_deref())
            .unwrap_or_default()
    }

    /// The realm that `[domain_realm]` assigns to a host, if any. As in Java, the longest domain wins, and
    /// `.domain` takes precedence over `domain`.
    #[must_use]
    pub fn of_host(&self, host: &str) -> Option<&str> {
        let host = host.to_lowercase();
        let starts = host.match_indices('.').flat_map(|(at, _)| [at, at + 1]);
        let domains = starts.filter_map(|at| host.get(at..));
        let mut names = std::iter::once(host.as_str()).chain(domains);
        names.find_map(|name| self.domains.get(name)).map(String::as_str)
    }

    /// The host and port of each KDC of a realm. If none is configured, the realm name serves as
    /// the host name, which works with Active Directory.
    #[must_use]
    pub fn kdcs(&self, realm: &str) -> Vec<(String, u16)> {
        let named = self.kdcs.get(realm).cloned();
        let named = named.unwrap_or_else(|| vec![realm.to_lowercase()]);
        let address = |text: &String| {
            let text = text.strip_prefix("tcp/").unwrap_or(text);
            let (host, port) = match text.rsplit_once(':') {
                // The last colon of an IPv6 address without brackets does not start a port.
                Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                    (host, port.parse().ok()?)
                }
                _ => (text, PORT),
            };
            Some((host.trim_matches(['[', ']']).to_owned(), port))
        };
        named.iter().filter_map(address).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn krb5_conf_yields_realms_and_kdcs() {
        let text = "# comment\n[libdefaults]\n\tdefault_realm = EXAM\n dns_lookup_kdc = false\n\n[realms]\n EXAM = {\n  \
                    kdc = kdc1.exam\n  kdc = kdc2.exam:8888\n  admin_server = kdc1.exam\n }\n OTHER={\n kdc = [::1]:89\n \
                    kdc = ::2\n }\n[domain_realm]\n .other.exam = OTHER\n one.exam = OTHER\n";
        let realms = Realms::parse(text);
        assert_eq!(realms.default.as_deref(), Some("EXAM"));
        let kdcs = |realm| {
            let found = realms.kdcs(realm).into_iter();
            found.map(|(host, port)| format!("{host} {port}")).collect::<Vec<_>>()
        };
        assert_eq!(kdcs("EXAM"), ["kdc1.exam 88", "kdc2.exam 8888"]);
        assert_eq!(kdcs("OTHER"), ["::1 89", "::2 88"]);
        assert_eq!(kdcs("AD.EXAM"), ["ad.exam 88"]);
        for (host, realm) in
            [("a.b.other.exam", Some("OTHER")), ("ONE.exam", Some("OTHER")), ("two.exam", None)]
        {
            assert_eq!(realms.of_host(host), realm, "{host}");
        }
        assert_eq!(Realms::parse(""), Realms::default());
    }

    #[test]
    fn a_domain_matches_with_or_without_its_leading_dot() {
        let realms =
            Realms::parse("[domain_realm]\nexam = TOP\n.a.exam = DOT\na.exam = BARE\nb.exam = B\n");
        for (host, realm) in [
            ("x.b.exam", Some("B")),
            ("x.a.exam", Some("DOT")),
            ("a.exam", Some("BARE")),
            ("x.ab.exam", Some("TOP")),
            ("x.notexam", None),
        ] {
            assert_eq!(realms.of_host(host), realm, "{host}");
        }
    }
}
