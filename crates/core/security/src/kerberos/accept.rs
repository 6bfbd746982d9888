//! The Kerberos acceptor: verifies a client's AP-REQ and maps its principal to a user.

use std::collections::BTreeSet;

use rasn_kerberos::{ApRep, EncApRepPart, EncryptedData, KerberosFlags};

use super::context::{self, Context, Side, TokenId};
use super::crypto::Key;
use super::messages::{ApReq, Authenticator, EncTicketPart};
use super::{KerberosError, Keytab, LocalNames, Principal, SKEW_S, SeededRandom, decode, encode};

/// The capacity of the replay cache. Further authentications within [`SKEW_S`] are rejected.
const REPLAY_ENTRIES_MAX: usize = 1 << 20;

/// The Kerberos protocol version. This and the following constants are from RFC 4120 and RFC 4121.
pub(super) const VERSION: i32 = 5;
pub(super) const AP_REQ: i32 = 14;
const AP_REP: i32 = 15;
/// The checksum type whose value holds the GSS-API channel bindings and flags (RFC 4121, section
/// 4.1.1).
pub(super) const GSS_CHECKSUM: i32 = 0x8003;
/// The position of the flags' lowest byte in that value, after a 4-byte length and 16 bytes of
/// channel bindings.
const GSS_FLAGS_AT: usize = 20;
const MUTUAL: u8 = 2;
pub(super) const USAGE_TICKET: u32 = 2;
pub(super) const USAGE_AUTHENTICATOR: u32 = 11;
pub(super) const USAGE_AP_REP: u32 = 12;

/// A Kerberos service that authenticates clients by their tickets.
#[derive(Debug, Clone)]
pub struct Service {
    /// The service principal; `None` accepts any principal in the keytab.
    pub principal: Option<Principal>,
    /// The rules that map client principals to users.
    pub names: LocalNames,
    /// The realm to which the rule `DEFAULT` applies.
    pub default_realm: String,
}

/// An authenticated client.
#[derive(Debug)]
pub struct Accepted {
    /// The user name that the client's principal maps to.
    pub user: String,
    /// The security context, which signs and verifies the remaining SASL messages.
    pub context: Context,
    /// The AP-REP token, if the client requested mutual authentication.
    pub proof: Option<Vec<u8>>,
}

/// The replay cache: remembers each authenticator until it exceeds the allowed clock skew.
#[derive(Debug, Default)]
pub struct Replays(BTreeSet<(i64, Vec<u8>)>);

impl Replays {
    fn is_new(&mut self, created_s: i64, now_s: i64, authenticator: &[u8]) -> bool {
        self.0 = self.0.split_off(&(now_s - SKEW_S, Vec::new()));
        // The ciphertext ends in an HMAC that covers random bytes, so its tail identifies it.
        let end = authenticator.len().saturating_sub(24);
        let id = authenticator.get(end..).unwrap_or_default().to_vec();
        self.0.len() < REPLAY_ENTRIES_MAX && self.0.insert((created_s, id))
    }
}

fn has_flag(flags: &KerberosFlags, bit: usize) -> bool {
    flags.get(bit).is_some_and(|bit| *bit)
}

fn rejected<T>(why: impl Into<String>) -> Result<T, KerberosError> {
    Err(KerberosError::Refused(why.into()))
}

impl Service {
    /// Verifies a client's initial context token. `seed` must be unpredictable.
    ///
    /// # Errors
    /// The ticket is for another service or outside its validity period, or the token is a replay.
    pub fn accept(
        &self,
        (keytab, replays): (&Keytab, &mut Replays),
        token: &[u8],
        (now_s, seed): (i64, &str),
    ) -> Result<Accepted, KerberosError> {
        let request = context::open(TokenId::ApReq, token)?;
        let request: ApReq = decode(request, "failed to decode the AP-REQ message")?;
        if request.pvno != VERSION.into() || request.msg_type != AP_REQ.into() {
            return Err(KerberosError::Malformed("the AP-REQ message has an unsupported version"));
        }
        let ticket = self.open(keytab, &request)?;
        let principal = Principal::of(&ticket.cname, &ticket.crealm);
        check(&ticket, &principal, now_s)?;
        let session = Key::new(ticket.key.r#type, &ticket.key.value)?;
        let ciphertext = &request.authenticator.cipher;
        let authenticator = session.decrypt(USAGE_AUTHENTICATOR, ciphertext)?;
        let authenticator: Authenticator =
            decode(&authenticator, "failed to decode the authenticator")?;
        // The name type is only a hint and is not compared (RFC 4120, section 6.2).
        if authenticator.cname.string != ticket.cname.string
            || authenticator.crealm != ticket.crealm
        {
            return rejected(format!("the authenticator does not match the ticket of {principal}"));
        }
        let created_s = authenticator.ctime.0.timestamp();
        if created_s.abs_diff(now_s) > SKEW_S.unsigned_abs() {
            let skew_s = created_s.saturating_sub(now_s);
            return rejected(format!(
                "the clock skew of {principal} is {skew_s} seconds, and the limit is {SKEW_S}"
            ));
        }
        if !replays.is_new(created_s, now_s, ciphertext) {
            return rejected(format!("the authenticator of {principal} is a replay"));
        }
        let gss_checksum = authenticator.cksum.filter(|sum| sum.r#type == GSS_CHECKSUM);
        let flags = gss_checksum.as_ref().and_then(|sum| sum.checksum.get(GSS_FLAGS_AT)).copied();
        let flags =
            flags.ok_or(KerberosError::Malformed("the authenticator has no GSS-API flags"))?;
        let Some(user) = self.names.user(&principal, &self.default_realm) else {
            return rejected(format!(
                "no rule in sasl.kerberos.principal.to.local.rules maps {principal} to a user"
            ));
        };
        // Without mutual authentication, the service starts at the client's sequence number.
        let mut number = authenticator.seq_number.unwrap_or(0);
        let mut proof = None;
        if flags & MUTUAL != 0 {
            let rng = SeededRandom::new(seed);
            number = rng.number("sequence");
            let part = EncApRepPart {
                ctime: authenticator.ctime,
                cusec: authenticator.cusec,
                subkey: None,
                seq_number: Some(number),
            };
            let cipher = session.encrypt(USAGE_AP_REP, rng.bytes("proof"), &encode(&part)?);
            let etype = session.kind().number();
            let enc_part = EncryptedData { etype, kvno: None, cipher: cipher.into() };
            let response = ApRep { pvno: VERSION.into(), msg_type: AP_REP.into(), enc_part };
            proof = Some(context::token(TokenId::ApRep, &encode(&response)?));
        }
        let own = authenticator.subkey.map(|key| Key::new(key.r#type, &key.value)).transpose()?;
        let context = Context::new(own.unwrap_or(session), Side::Service, number);
        Ok(Accepted { user, context, proof })
    }

    /// Decrypts the ticket.
    ///
    /// As in Java, the key decides whether a ticket is for this service. The service name in a ticket is not
    /// authenticated, and Active Directory issues tickets under every name of an account, in the client's spelling.
    fn open(&self, keytab: &Keytab, request: &ApReq) -> Result<EncTicketPart, KerberosError> {
        let named = Principal::of(&request.ticket.sname, &request.ticket.realm);
        let own = self.principal.as_ref().unwrap_or(&named);
        let part = &request.ticket.enc_part;
        let mut failure = KerberosError::NoKey { principal: own.to_string(), kind: part.etype };
        for key in keytab.of_ticket(own, part.etype, part.kvno) {
            match key.decrypt(USAGE_TICKET, &part.cipher) {
                Ok(plain) => return decode(&plain, "failed to decode the ticket"),
                Err(error) => failure = error,
            }
        }
        if !own.eq_ignore_case(&named) {
            return rejected(format!(
                "the ticket is for {named}, but this service is {own}: clients build the name \
                 from sasl.kerberos.service.name and the host that they connect to"
            ));
        }
        Err(failure)
    }
}

/// Checks that a ticket is valid now. Like Kafka, it ignores the client addresses in a ticket, which NAT invalidates.
fn check(ticket: &EncTicketPart, principal: &Principal, now_s: i64) -> Result<(), KerberosError> {
    const INVALID: usize = 7;
    const PATH_CHECKED: usize = 12;
    let begins = ticket.start_time.as_ref().unwrap_or(&ticket.auth_time).0.timestamp();
    if has_flag(&ticket.flags.0, INVALID) || begins > now_s + SKEW_S {
        return rejected(format!("the ticket of {principal} is not valid yet"));
    }
    if ticket.end_time.0.timestamp() < now_s - SKEW_S {
        return rejected(format!("the ticket of {principal} has expired"));
    }
    if !ticket.transited.contents.is_empty() && !has_flag(&ticket.flags.0, PATH_CHECKED) {
        return rejected(format!("the KDC did not check the transited realms of {principal}"));
    }
    Ok(())
}
