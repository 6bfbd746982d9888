//! Resolves the quota that applies to a client, in Kafka's order of precedence.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ottla_metadata::{Image, QuotaEntity};

/// The type of a client quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quota {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of Fetch responses per second.
    Fetch,
    /// Request handler time, in percent of one thread.
    Request,
    /// Partitions created and deleted per second.
    Mutation,
}

impl Quota {
    /// All quota types, in discriminant order.
    pub const ALL: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::Mutation];

    /// Returns the quota's config key.
    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
        }
    }

    /// Returns the quota's name in Kafka's metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Produce => "Produce",
            Self::Fetch => "Fetch",
            Self::Request => "Request",
            Self::Mutation => "ControllerMutation",
        }
    }
}

/// The user and client id of a request, which select its quota.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Requester<'a> {
    /// The principal's name.
    pub user: &'a str,
    /// The `client.id`; if it is empty, no client-id quota applies.
    pub client: &'a str,
}

/// The scope of a quota: per user, per client id, or per pair of both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Scope {
    /// Whether each user has its own meter.
    pub user: bool,
    /// Whether each client id has its own meter.
    pub client: bool,
}

type Values = [Option<f64>; Quota::ALL.len()];

/// The quotas for one user entity (a named user, the default user or no user), alone and per client id.
#[derive(Debug, Default, PartialEq)]
struct Level {
    own: Values,
    clients: BTreeMap<String, Values>,
    default_client: Values,
}

/// All client quotas of a metadata image.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Limits {
    users: BTreeMap<String, Level>,
    default_user: Level,
    no_user: Level,
    /// The connection creation rate per second, by IP address.
    pub(super) ips: BTreeMap<IpAddr, f64>,
    /// The connection creation rate for addresses not in `ips`.
    pub(super) default_ip: Option<f64>,
}

impl Limits {
    pub(super) fn from_image(image: &Image) -> Self {
        let mut limits = Self::default();
        for (entity, values) in image.quotas() {
            limits.add(entity, values);
        }
        limits
    }

    /// Returns a bit mask of the quota types that are set for at least one entity.
    pub(super) fn mask(&self) -> u8 {
        let levels = self.users.values().chain([&self.default_user, &self.no_user]);
        let values = levels
            .flat_map(|level| level.clients.values().chain([&level.own, &level.default_client]));
        let bits = values.flat_map(|values| {
            values.iter().enumerate().filter(|(_, value)| value.is_some()).map(|(bit, _)| 1 << bit)
        });
        bits.fold(0, |all, bit: u8| all | bit)
    }

    /// Returns the scope and value of the most specific quota that applies to the client.
    pub(super) fn find(&self, quota: Quota, requester: Requester<'_>) -> Option<(Scope, f64)> {
        let user =
            self.users.get(requester.user).and_then(|level| level.find(quota, requester.client));
        let user = user.or_else(|| self.default_user.find(quota, requester.client));
        let found = user.map(|(client, bound)| (Scope { user: true, client }, bound));
        found.or_else(|| {
            let (client, bound) = self.no_user.find(quota, requester.client)?;
            Some((Scope { user: false, client }, bound))
        })
    }

    fn add(&mut self, QuotaEntity(parts): &QuotaEntity, values: &BTreeMap<String, f64>) {
        // An entity may lack a part (`None`), or have it without a name (`Some(None)`), which means the default.
        if let Some(ip) = parts.get("ip") {
            let rate = values.get("connection_creation_rate").copied();
            match (ip.as_ref().map(|ip| ip.parse::<IpAddr>()), rate) {
                (None, rate) => self.default_ip = rate,
                (Some(Ok(ip)), Some(rate)) => drop(self.ips.insert(ip.to_canonical(), rate)),
                (Some(_), _) => {}
            }
            return;
        }
        let level = match parts.get("user") {
            Some(Some(user)) => self.users.entry(user.clone()).or_default(),
            Some(None) => &mut self.default_user,
            None => &mut self.no_user,
        };
        let slot = match parts.get("client-id") {
            Some(Some(client)) => level.clients.entry(client.clone()).or_default(),
            Some(None) => &mut level.default_client,
            None => &mut level.own,
        };
        *slot = Quota::ALL.map(|quota| values.get(quota.key()).copied().filter(|v| *v > 0.0));
    }
}

impl Level {
    /// Returns `(is_per_client_id, limit)` for the most specific quota that matches `client`.
    fn find(&self, quota: Quota, client: &str) -> Option<(bool, f64)> {
        let of_client = match client {
            "" => None,
            client => {
                let exact = self.clients.get(client).and_then(|values| value(values, quota));
                exact.or_else(|| value(&self.default_client, quota))
            }
        };
        of_client.map(|bound| (true, bound)).or_else(|| Some((false, value(&self.own, quota)?)))
    }
}

fn value(values: &Values, quota: Quota) -> Option<f64> {
    values.get(quota as usize).copied().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An entity type and name; `None` is the default entity.
    type Part = (&'static str, Option<&'static str>);

    fn limits(entities: &[(&[Part], f64)]) -> Limits {
        let mut limits = Limits::default();
        for (parts, rate) in entities {
            let own = |(kind, name): &Part| ((*kind).to_owned(), name.map(str::to_owned));
            let entity = QuotaEntity(parts.iter().map(own).collect());
            limits.add(&entity, &BTreeMap::from([("producer_byte_rate".to_owned(), *rate)]));
        }
        limits
    }

    #[test]
    fn the_most_specific_quota_applies() {
        const USER: (&str, Option<&str>) = ("user", Some("u"));
        const ANY_USER: (&str, Option<&str>) = ("user", None);
        const CLIENT: (&str, Option<&str>) = ("client-id", Some("c"));
        const ANY_CLIENT: (&str, Option<&str>) = ("client-id", None);
        let order: [(&[_], f64); 8] = [
            (&[USER, CLIENT], 1.0),
            (&[USER, ANY_CLIENT], 2.0),
            (&[USER], 3.0),
            (&[ANY_USER, CLIENT], 4.0),
            (&[ANY_USER, ANY_CLIENT], 5.0),
            (&[ANY_USER], 6.0),
            (&[CLIENT], 7.0),
            (&[ANY_CLIENT], 8.0),
        ];
        let find = |limits: &Limits, user, client| {
            let found = limits.find(Quota::Produce, Requester { user, client });
            found.map(|(scope, bound)| (scope.user, scope.client, bound))
        };
        // Entry n is the expected match when the first n quotas are removed.
        let want = [
            (true, true, 1.0),
            (true, true, 2.0),
            (true, false, 3.0),
            (true, true, 4.0),
            (true, true, 5.0),
            (true, false, 6.0),
            (false, true, 7.0),
            (false, true, 8.0),
        ];
        for (skip, want) in want.into_iter().enumerate() {
            let limits = limits(&order[skip..]);
            assert_eq!(find(&limits, "u", "c"), Some(want), "without the first {skip}");
        }
        let all = limits(&order);
        for (user, client, want) in [
            ("u", "x", Some((true, true, 2.0))),
            ("x", "c", Some((true, true, 4.0))),
            ("x", "x", Some((true, true, 5.0))),
            // Without a client id, only user quotas apply.
            ("u", "", Some((true, false, 3.0))),
            ("x", "", Some((true, false, 6.0))),
        ] {
            assert_eq!(find(&all, user, client), want, "{user:?} {client:?}");
        }
        assert_eq!(find(&limits(&order[6..]), "u", ""), None);
    }

    #[test]
    fn a_quota_of_another_type_does_not_hide_a_less_specific_one() {
        let mut limits = limits(&[(&[("user", None)], 6.0)]);
        let user = QuotaEntity([("user".to_owned(), Some("u".to_owned()))].into());
        limits.add(&user, &BTreeMap::from([("request_percentage".to_owned(), 1.0)]));
        let requester = Requester { user: "u", client: "c" };
        assert_eq!(limits.find(Quota::Produce, requester).map(|(_, bound)| bound), Some(6.0));
        assert_eq!(limits.find(Quota::Request, requester).map(|(_, bound)| bound), Some(1.0));
        assert_eq!(limits.find(Quota::Fetch, requester), None);
        assert_eq!(limits.mask(), 1 << Quota::Produce as u8 | 1 << Quota::Request as u8);
    }

    #[test]
    fn ip_quotas_are_separate_from_client_quotas() {
        let mut limits = Limits::default();
        let rate = |rate| BTreeMap::from([("connection_creation_rate".to_owned(), rate)]);
        for (name, value) in [(Some("::ffff:10.0.0.1"), 3.0), (None, 7.0)] {
            let entity = QuotaEntity([("ip".to_owned(), name.map(str::to_owned))].into());
            limits.add(&entity, &rate(value));
        }
        assert_eq!(limits.ips, BTreeMap::from([(IpAddr::from([10, 0, 0, 1]), 3.0)]));
        assert_eq!((limits.default_ip, limits.mask()), (Some(7.0), 0));
    }
}
