//! Kerberos: tokens, the decrypted ticket and authenticator inside them, keytabs and credential caches.

use ottla_security::kerberos::sample::{self, NOW_S, SERVICE, SERVICE_KEY};
use ottla_security::kerberos::{Cache, Keytab, LocalNames, Principal, Replays, Service};

const CLIENT: &str = "weiß@EXAM";
const KINDS: u8 = 5;

/// `kind, encryption type, content`. The content replaces one part of a valid authentication.
pub fn kerberos(data: &[u8]) {
    let [kind, etype, content @ ..] = data else { return };
    let (kind, etype) = (kind % KINDS, 17 + i32::from(etype % 4));
    let mut parts = valid(etype);
    parts[usize::from(kind)] = content.to_vec();
    let [token, ticket, authenticator, keytab, cache] = parts;
    let own = Principal::parse(SERVICE, "");
    let token = match kind {
        1 | 2 if !content.is_empty() => sample::token(etype, &ticket, &authenticator).ok(),
        4 => Cache::parse(&cache)
            .ok()
            .and_then(|cache| Some(cache.ticket(&own, NOW_S)?.present((NOW_S, "client")).ok()?.0)),
        _ => Some(token),
    };
    let (Some(token), Ok(keytab)) = (token, Keytab::parse(&keytab)) else { return };
    let names = LocalNames::parse("DEFAULT").expect("the rule is valid");
    let service = Service { principal: Some(own), names, default_realm: "EXAM".to_owned() };
    let mut replays = Replays::default();
    let mut accept = || service.accept((&keytab, &mut replays), &token, (NOW_S, "service"));
    if let Ok(accepted) = accept() {
        // Only the KDC's ticket can name another user.
        assert!(kind == 1 || accepted.user == "weiß", "accepted as {}", accepted.user);
        assert!(accept().is_err(), "a replay is accepted");
        assert!(accepted.context.verify(content).is_err());
    }
}

/// A token, its ticket and authenticator, a keytab and a credential cache.
fn valid(etype: i32) -> [Vec<u8>; KINDS as usize] {
    let [ticket, authenticator] = sample::plaintexts(etype, CLIENT).expect("the type is supported");
    let token = sample::token(etype, &ticket, &authenticator).expect("the type is supported");
    let keytab = sample::keytab_file(&[(SERVICE, 2, 18, &SERVICE_KEY)]);
    [token, ticket, authenticator, keytab, sample::cache_file(CLIENT).expect("it can be encoded")]
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for etype in 0..4 {
        for (kind, content) in (0..).zip(valid(17 + i32::from(etype))) {
            seeds.push([vec![kind, etype], content].concat());
        }
    }
    seeds
}
