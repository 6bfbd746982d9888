//! The console's login sessions and their expiry.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_broker::ForwardedClient;
use ottla_local::Password;
use ottla_metadata::Image;
use ottla_protocol::ids::Monotonic;
use ring::digest::{SHA256, digest};

/// The limit on a node's sessions. Beyond it, the user with the most sessions loses the least recently used one.
const SESSIONS_MAX: usize = 1000;

/// The maximum lifetime of a session. Use does not extend it.
const LIFETIME_MS: i64 = 12 * 3600 * 1000;

/// The SHA-256 hash of a secret. Comparing hashes keeps timing from revealing the secret.
pub(crate) type Key = [u8; 32];

/// The user of a session that has ended, and the reason.
pub(crate) type EndedSession = (ForwardedClient, &'static str);

#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) identity: ForwardedClient,
    /// `None` after a login with the node's token.
    pub(crate) password: Option<Password>,
    last_used: Monotonic,
    expires: Monotonic,
}

#[derive(Default)]
pub(crate) struct Sessions(BTreeMap<Key, Session>);

impl Session {
    /// Creates a session that expires after `LIFETIME_MS`, or after `reauth_ms` (the listener's
    /// `connections.max.reauth.ms`) if that is shorter.
    pub(crate) fn new(
        identity: ForwardedClient,
        password: Option<Password>,
        now: Monotonic,
        reauth_ms: Option<i64>,
    ) -> Self {
        let expires = now.plus_millis(reauth_ms.unwrap_or(LIFETIME_MS).min(LIFETIME_MS));
        Self { identity, password, last_used: now, expires }
    }

    fn end_reason(&self, image: &Image, now: Monotonic) -> Option<&'static str> {
        let is_changed = |password: &Password| !password.is_current(image);
        if self.password.as_ref().is_some_and(is_changed) {
            return Some("the user's credential was changed or deleted");
        }
        (now >= self.expires).then_some("it expired")
    }
}

impl Sessions {
    /// Adds a session. Returns the sessions removed meanwhile: those that had ended, and any that was evicted
    /// to stay within `SESSIONS_MAX`.
    pub(crate) fn open(
        &mut self,
        cookie: &str,
        session: Session,
        image: &Image,
    ) -> Vec<EndedSession> {
        let mut ended = Vec::new();
        self.0.retain(|_, existing| {
            let reason = existing.end_reason(image, session.last_used);
            ended.extend(reason.map(|reason| (existing.identity.clone(), reason)));
            reason.is_none()
        });
        if self.0.len() >= SESSIONS_MAX {
            let oldest = self.eviction_candidate().and_then(|key| self.0.remove(&key));
            ended.extend(oldest.map(|oldest| (oldest.identity, "the node has too many sessions")));
        }
        self.0.insert(key(cookie), session);
        ended
    }

    /// Selects a session of the user who has the most, so that one user's logins cannot end the others' sessions.
    fn eviction_candidate(&self) -> Option<Key> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for session in self.0.values() {
            *counts.entry(&*session.identity.principal).or_default() += 1;
        }
        let rank = |session: &Session| {
            (Reverse(counts.get(&*session.identity.principal).copied()), session.last_used)
        };
        self.0.iter().min_by_key(|(_, session)| rank(session)).map(|(key, _)| *key)
    }

    /// Looks up the session of a cookie. If the session has ended, removes it and returns it as the error.
    pub(crate) fn find(
        &mut self,
        cookie: &str,
        image: &Image,
        now: Monotonic,
    ) -> Result<Option<Session>, EndedSession> {
        let Some(session) = self.0.get_mut(&key(cookie)) else { return Ok(None) };
        session.last_used = now;
        let session = session.clone();
        match session.end_reason(image, now) {
            None => Ok(Some(session)),
            Some(reason) => {
                self.close(cookie);
                Err((session.identity, reason))
            }
        }
    }

    pub(crate) fn close(&mut self, cookie: &str) -> Option<ForwardedClient> {
        self.0.remove(&key(cookie)).map(|session| session.identity)
    }
}

pub(crate) fn key(secret: &str) -> Key {
    digest(&SHA256, secret.as_bytes()).as_ref().try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_does_not_extend_a_session() {
        let (image, start) = (Image::default(), Monotonic(0));
        let address = [127, 0, 0, 1].into();
        let identity =
            ForwardedClient { principal: "User:alice".into(), is_by_token: false, address };
        for (reauth_ms, lifetime_ms) in
            [(None, LIFETIME_MS), (Some(2000), 2000), (Some(i64::MAX), LIFETIME_MS)]
        {
            let mut sessions = Sessions::default();
            sessions.open("c", Session::new(identity.clone(), None, start, reauth_ms), &image);
            let mut at = |millis| {
                let found = sessions.find("c", &image, start.plus_millis(millis));
                found.map(|session| session.is_some()).map_err(|(_, reason)| reason)
            };
            assert_eq!(at(lifetime_ms - 1), Ok(true), "{reauth_ms:?}");
            assert_eq!(at(lifetime_ms), Err("it expired"), "{reauth_ms:?}");
            assert_eq!(at(lifetime_ms), Ok(false), "{reauth_ms:?}");
        }
    }

    #[test]
    fn one_users_logins_do_not_end_the_session_of_another() {
        let (image, mut sessions) = (Image::default(), Sessions::default());
        let session = |principal: &str, micros: usize| {
            let address = [127, 0, 0, 1].into();
            let identity =
                ForwardedClient { principal: principal.into(), is_by_token: false, address };
            Session::new(identity, None, Monotonic(micros as u64), None)
        };
        sessions.open("alice", session("User:alice", 0), &image);
        for number in 1..=SESSIONS_MAX {
            sessions.open(&number.to_string(), session("User:bob", number), &image);
        }
        let exists = |cookie: &str| sessions.0.contains_key(&key(cookie));
        assert_eq!(["alice", "1", "2"].map(exists), [true, false, true]);
    }
}
