use proptest::prelude::*;
use rasn_kerberos::HostAddress;

use super::crypto::EncryptionType;
use super::kdc::Ticket;
use super::messages::EncTicketPart;
use super::sample::{HOUR, NOW_S, SERVICE, SERVICE_KEY, keytab_file as file};
use super::*;
use crate::Secret;
use crate::sasl::client::{Client, Credentials};
use crate::sasl::{
    Bearer, Directory, Exchange, Hash, Login, Mechanism, ScramKeys, Step, TokenError, TokenLogin,
};

/// Issues a ticket whose contents `change` has edited.
fn issue(kind: EncryptionType, client: &str, change: impl FnOnce(&mut EncTicketPart)) -> Ticket {
    sample::ticket(kind.number(), client, change).unwrap()
}

struct Node {
    service: Service,
    keytab: Keytab,
    replays: std::sync::Mutex<Replays>,
}

impl Node {
    fn new(principal: &str, key: [u8; 32]) -> Self {
        let service = Service {
            principal: Some(Principal::parse(principal, "")),
            names: LocalNames::parse("DEFAULT").unwrap(),
            default_realm: "EXAM".to_owned(),
        };
        let keytab = Keytab::parse(&file(&[(principal, 2, 18, &key)])).unwrap();
        Self { service, keytab, replays: std::sync::Mutex::default() }
    }

    fn accept(&self, token: &[u8], now_s: i64) -> Result<Accepted, KerberosError> {
        let mut replays = self.replays.lock().unwrap();
        self.service.accept((&self.keytab, &mut replays), token, (now_s, "service"))
    }
}

impl Directory for Node {
    fn password(&self, _: &str) -> Option<&Secret> {
        None
    }
    fn scram(&self, _: Hash, _: &str) -> Option<ScramKeys> {
        None
    }
    fn token(&self, _: Hash, _: &str) -> Option<TokenLogin> {
        None
    }
    fn bearer(&self, _: &str) -> Result<Bearer, TokenError> {
        Err(TokenError("none".to_owned()))
    }
    fn ticket(&self, token: &[u8]) -> Result<Accepted, KerberosError> {
        self.accept(token, NOW_S)
    }
    fn nonce(&self) -> String {
        "nonce".to_owned()
    }
    fn decoy(&self) -> &Secret {
        unreachable!("only for passwords")
    }
}

fn authenticate(node: &Node, ticket: Ticket) -> Result<Login, String> {
    let credentials = Credentials::Ticket(Box::new(ticket));
    let nonce_and_time = ("client".to_owned(), NOW_S * 1000);
    let mut client = Client::new(Mechanism::Gssapi, &credentials, nonce_and_time)?;
    let mut server = Exchange::new(Mechanism::Gssapi);
    let mut message = client.first();
    loop {
        match server.step(&message, node).map_err(|failure| failure.reason)? {
            Step::Continue(response) => {
                message = client.step(&response)?.ok_or("it ends too early")?
            }
            Step::Done(response, login) => {
                assert_eq!(client.step(&response), Ok(None));
                return Ok(login);
            }
        }
    }
}

#[test]
fn a_client_authenticates_with_every_encryption_type() {
    for kind in EncryptionType::ALL {
        let login = authenticate(&Node::new(SERVICE, [3; 32]), issue(kind, "alice@EXAM", |_| {}));
        assert_eq!(login.unwrap().principal, "User:alice", "{kind:?}");
    }
}

#[test]
fn names_are_utf8() {
    // The UTF-8 encodings of these names contain bytes from 0x80 to 0xA0, which `rasn`'s
    // `GeneralString` rejects.
    for user in ["weiß", "voilà", "Ärger", "иван", "山田"] {
        let ticket = issue(EncryptionType::Aes256Sha1, &format!("{user}@EXAM"), |_| {});
        let login = authenticate(&Node::new(SERVICE, SERVICE_KEY), ticket).unwrap();
        assert_eq!(login.principal, format!("User:{user}"));
    }
    let encoded = encode(&messages::KerberosString::new("ß")).unwrap();
    assert_eq!(encoded, [27, 2, 0xc3, 0x9f], "a GeneralString");
}

#[test]
fn addresses_and_name_types_in_a_ticket_are_ignored() {
    let ticket = issue(EncryptionType::Aes256Sha1, "alice/admin@EXAM", |part| {
        part.caddr = Some(vec![HostAddress { addr_type: 2, address: vec![192, 0, 2, 1].into() }]);
        part.cname.r#type = 1;
    });
    assert_eq!(
        authenticate(&Node::new(SERVICE, SERVICE_KEY), ticket).unwrap().principal,
        "User:alice"
    );
}

#[test]
fn the_key_decides_whether_a_ticket_is_for_this_service() {
    let ticket = || issue(EncryptionType::Aes256Sha1, "alice@EXAM", |_| {});
    for name in ["KAFKA/HOST@EXAM", "kafka/host@exam", "kafka/alias@EXAM"] {
        authenticate(&Node::new(name, SERVICE_KEY), ticket()).expect(name);
        authenticate(&Node::new(name, [4; 32]), ticket()).expect_err(name);
    }
    // The key of another service in the same keytab is not used.
    let mut node = Node::new("kafka/other@EXAM", [4; 32]);
    let keys =
        [("kafka/other@EXAM", 2, 18, &[4; 32][..]), ("kafka/HOST@EXAM", 2, 18, &SERVICE_KEY)];
    node.keytab = Keytab::parse(&file(&keys)).unwrap();
    assert!(authenticate(&node, ticket()).unwrap_err().contains("the ticket is for kafka/host"));
    // With principal="*", any service in the keytab is accepted.
    node.service.principal = None;
    authenticate(&node, ticket()).unwrap();
}

#[test]
fn a_credential_cache_yields_its_ticket_until_that_expires() {
    let file = sample::cache_file("weiß@EXAM").unwrap();
    let (cache, service) = (Cache::parse(&file).unwrap(), Principal::parse(SERVICE, ""));
    let ticket = cache.ticket(&service, NOW_S).unwrap().clone();
    assert_eq!(
        authenticate(&Node::new(SERVICE, SERVICE_KEY), ticket).unwrap().principal,
        "User:weiß"
    );
    assert!(cache.ticket(&service, NOW_S + HOUR).is_none());
    for len in 0..file.len() {
        let truncated = Cache::parse(&file[..len]);
        assert!(
            !truncated.is_ok_and(|truncated| truncated.ticket(&service, NOW_S).is_some()),
            "{len}"
        );
    }
}

#[test]
fn invalid_tickets_are_rejected() {
    let node = |principal| Node::new(principal, [3; 32]);
    let kind = EncryptionType::Aes256Sha1;
    for (node, ticket, why) in [
        (
            Node::new("kafka/other@EXAM", [4; 32]),
            issue(kind, "a@EXAM", |_| {}),
            "the ticket is for kafka/host",
        ),
        (Node::new(SERVICE, [4; 32]), issue(kind, "a@EXAM", |_| {}), "the key does not match"),
        (node(SERVICE), issue(kind, "a@OTHER", |_| {}), "no rule in"),
        (
            node(SERVICE),
            issue(kind, "a@EXAM", |part| part.end_time = time(NOW_S - HOUR)),
            "has expired",
        ),
        (
            node(SERVICE),
            issue(kind, "a@EXAM", |part| part.start_time = Some(time(NOW_S + HOUR))),
            "not valid yet",
        ),
        (node(SERVICE), issue(kind, "a@EXAM", |part| part.flags.0.set(7, true)), "not valid yet"),
        (
            node(SERVICE),
            issue(kind, "a@EXAM", |part| part.transited.contents = vec![1].into()),
            "did not check the transited realms",
        ),
        (
            // The client has a stolen ticket, but not its session key.
            node(SERVICE),
            issue(kind, "a@EXAM", |part| part.key.value = vec![6; 32].into()),
            "the key does not match",
        ),
        (
            node(SERVICE),
            Ticket { client: Principal::parse("b@EXAM", ""), ..issue(kind, "a@EXAM", |_| {}) },
            "the authenticator does not match",
        ),
    ] {
        let error = authenticate(&node, ticket).unwrap_err();
        assert!(error.contains(why), "{error}, not {why}");
    }
}

#[test]
fn replays_and_excessive_clock_skew_are_rejected() {
    let node = Node::new(SERVICE, [3; 32]);
    let ticket = issue(EncryptionType::Aes128Sha1, "alice@EXAM", |_| {});
    let (first, _) = ticket.present((NOW_S, "one")).unwrap();
    let (second, _) = ticket.present((NOW_S, "two")).unwrap();
    assert!(node.accept(&first, NOW_S).is_ok() && node.accept(&second, NOW_S).is_ok());
    let again = node.accept(&first, NOW_S + SKEW_S).unwrap_err().to_string();
    assert!(again.contains("is a replay"), "{again}");
    for skew_s in [SKEW_S + 1, -SKEW_S - 1] {
        let (token, _) = ticket.present((NOW_S + skew_s, "three")).unwrap();
        let error = node.accept(&token, NOW_S).unwrap_err().to_string();
        assert!(error.contains("clock skew of alice@EXAM is"), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(34),
        ..ProptestConfig::default()
    })]

    /// The holder of a ticket can encrypt any authenticator.
    #[test]
    fn a_changed_authenticator_never_yields_another_user(etype in 17..=20, at: usize, byte: u8) {
        let [ticket, mut authenticator] = sample::plaintexts(etype, "a@EXAM").unwrap();
        let accept = |authenticator: &[u8]| {
            let token = sample::token(etype, &ticket, authenticator).unwrap();
            Node::new(SERVICE, SERVICE_KEY).accept(&token, NOW_S).map(|accepted| accepted.user)
        };
        prop_assert_eq!(accept(&authenticator), Ok("a".to_owned()));
        let at = at % authenticator.len();
        authenticator[at] = byte;
        prop_assert!(accept(&authenticator).ok().is_none_or(|user| user == "a"));
    }

    #[test]
    fn a_corrupt_token_is_rejected_or_yields_the_same_user(at in 0usize..600, bit in 0u8..8, rest: Vec<u8>) {
        let node = Node::new(SERVICE, [3; 32]);
        let (token, _) = issue(EncryptionType::Aes256Sha1, "a@EXAM", |_| {}).present((NOW_S, "one")).unwrap();
        prop_assert!(node.accept(&token[..at.min(token.len() - 1)], NOW_S).is_err());
        prop_assert!(node.accept(&rest, NOW_S).is_err());
        let mut changed = token.clone();
        let at = at % token.len();
        changed[at] ^= 1 << bit;
        // Some changes are accepted: the key version, the name type and two flags are not
        // authenticated.
        if let Ok(accepted) = node.accept(&changed, NOW_S) {
            prop_assert_eq!(accepted.user, "a");
        }
        let _ = (Keytab::parse(&rest), Cache::parse(&[&[5, 4, 0, 0][..], &rest].concat()));
    }
}
