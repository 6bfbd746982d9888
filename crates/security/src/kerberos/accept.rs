//! The service's side: a ticket comes, and with it who the client is.

use std::collections::BTreeSet;

use rasn_kerberos::{ApRep, EncApRepPart, EncryptedData, KerberosFlags};

use super::context::{self, Context, Side, TokenId};
use super::crypto::Key;
use super::messages::{ApReq, Authenticator, EncTicketPart};
use super::{KerberosError, Keytab, LocalNames, Principal, SKEW_S, SeededRandom, decode, encode};

/// Most log-ins that are remembered; more within [`SKEW_S`] are refused.
const LOG_INS_MAX: usize = 1 << 20;

/// Numbers of RFC 4120 and 4121.
pub(super) const VERSION: i32 = 5;
pub(super) const AP_REQ: i32 = 14;
const AP_REP: i32 = 15;
/// What a client says of its connection stands in place of a checksum.
pub(super) const GSS_CHECKSUM: i32 = 0x8003;
const MUTUAL: u8 = 2;
pub(super) const USAGE_TICKET: u32 = 2;
pub(super) const USAGE_AUTHENTICATOR: u32 = 11;
pub(super) const USAGE_AP_REP: u32 = 12;

/// A service to which clients come with tickets.
#[derive(Debug, Clone)]
pub struct Service {
    /// Who it is; `None`: any that the keytab has.
    pub principal: Option<Principal>,
    /// Which user a client is.
    pub names: LocalNames,
    /// Whose clients `DEFAULT` is for.
    pub default_realm: String,
}

/// A client whose ticket is good.
#[derive(Debug)]
pub struct Accepted {
    /// Which user it is.
    pub user: String,
    /// In which both sides sign what they say.
    pub context: Context,
    /// What a client is sent that wants to be sure of the service, too.
    pub proof: Option<Vec<u8>>,
}

/// The log-ins of the last minutes: each holds once.
#[derive(Debug, Default)]
pub struct Replays(BTreeSet<(i64, Vec<u8>)>);

impl Replays {
    fn is_new(&mut self, made_s: i64, now_s: i64, authenticator: &[u8]) -> bool {
        self.0 = self.0.split_off(&(now_s - SKEW_S, Vec::new()));
        // Its end is a checksum over random bytes, too.
        let end = authenticator.len().saturating_sub(24);
        let id = authenticator.get(end..).unwrap_or_default().to_vec();
        self.0.len() < LOG_INS_MAX && self.0.insert((made_s, id))
    }
}

fn has(flags: &KerberosFlags, bit: usize) -> bool {
    flags.get(bit).is_some_and(|bit| *bit)
}

fn refused<T>(why: impl Into<String>) -> Result<T, KerberosError> {
    Err(KerberosError::Refused(why.into()))
}

impl Service {
    /// Takes a client's first token. `seed` is random text.
    ///
    /// # Errors
    /// The ticket is not for this service, not valid now, or came before.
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
        let sealed = &request.authenticator.cipher;
        let authenticator = session.decrypt(USAGE_AUTHENTICATOR, sealed)?;
        let authenticator: Authenticator =
            decode(&authenticator, "failed to decode the authenticator")?;
        // The name type is only a hint and is not compared (RFC 4120, section 6.2).
        if authenticator.cname.string != ticket.cname.string
            || authenticator.crealm != ticket.crealm
        {
            return refused(format!("the authenticator does not match the ticket of {principal}"));
        }
        let made_s = authenticator.ctime.0.timestamp();
        if made_s.abs_diff(now_s) > SKEW_S.unsigned_abs() {
            let off = made_s.saturating_sub(now_s);
            return refused(format!(
                "the clock skew of {principal} is {off} seconds, and the limit is {SKEW_S}"
            ));
        }
        if !replays.is_new(made_s, now_s, sealed) {
            return refused(format!("the authenticator of {principal} is a replay"));
        }
        let about = authenticator.cksum.filter(|sum| sum.r#type == GSS_CHECKSUM);
        let flags = about.as_ref().and_then(|about| about.checksum.get(20)).copied();
        let flags =
            flags.ok_or(KerberosError::Malformed("the authenticator has no GSS-API flags"))?;
        let Some(user) = self.names.user(&principal, &self.default_realm) else {
            return refused(format!(
                "no rule in sasl.kerberos.principal.to.local.rules maps {principal} to a user"
            ));
        };
        // A service that proves nothing counts on from the client's number.
        let (mut number, mut proof) = (authenticator.seq_number.unwrap_or(0), None);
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
            let answer = ApRep { pvno: VERSION.into(), msg_type: AP_REP.into(), enc_part };
            proof = Some(context::token(TokenId::ApRep, &encode(&answer)?));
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
            return refused(format!(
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
    if has(&ticket.flags.0, INVALID) || begins > now_s + SKEW_S {
        return refused(format!("the ticket of {principal} is not valid yet"));
    }
    if ticket.end_time.0.timestamp() < now_s - SKEW_S {
        return refused(format!("the ticket of {principal} has expired"));
    }
    if !ticket.transited.contents.is_empty() && !has(&ticket.flags.0, PATH_CHECKED) {
        return refused(format!("the KDC did not check the transited realms of {principal}"));
    }
    Ok(())
}
