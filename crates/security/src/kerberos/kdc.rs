//! The client's side: tickets from the KDC of a realm, and what a client shows of them to a service.

use rasn::types::{BitString, Integer};
use rasn_kerberos::{
    ApOptions, Checksum, EncryptedData, EncryptionKey, KdcOptions, PaData, PaEncTsEnc,
};

use super::accept::{AP_REQ, GSS_CHECKSUM, USAGE_AUTHENTICATOR, VERSION};
use super::context::{self, Context, Side, TokenId};
use super::crypto::{Key, Kind};
use super::messages::{
    self, ApReq, AsRep, AsReq, Authenticator, EncAsRepPart, EncKdcRepPart, EncTgsRepPart, KdcRep,
    KdcReq, KdcReqBody, KerberosString, KrbError, PrincipalName, TgsRep, TgsReq,
};
use super::{KerberosError, Keytab, Principal, SeededRandom, decode, encode, time};

const AS_REQ: i32 = 10;
const TGS_REQ: i32 = 12;
const USAGE_TIMESTAMP: u32 = 1;
const USAGE_AS_REP: u32 = 3;
const USAGE_TGS_SUM: u32 = 6;
const USAGE_TGS_AUTHENTICATOR: u32 = 7;
const USAGE_TGS_REP: u32 = 8;
const PA_TGS_REQ: i32 = 1;
const PA_TIMESTAMP: i32 = 2;
/// The KDC option that allows a referral to another realm (RFC 6806, section 3).
const CANONICALIZE: usize = 15;
/// The name type NT-SRV-HST. MIT's KDC issues referrals only for such names.
const HOST_BASED: i32 = 3;
/// For how long a ticket is asked for. The KDC gives what it allows.
const LIFETIME_S: i64 = 24 * 3600;

/// A client's ticket for a service.
#[derive(Debug, Clone)]
pub struct Ticket {
    /// Whose it is.
    pub client: Principal,
    /// For which service.
    pub service: Principal,
    /// Until when it holds, in seconds of the wall clock.
    pub ends_s: i64,
    pub(super) ticket: messages::Ticket,
    pub(super) key: Key,
}

/// A request to a KDC, which is sent after its length in four bytes, and how to read the answer.
#[derive(Debug)]
pub struct Ask {
    /// Whose KDC to ask.
    pub realm: String,
    /// The message.
    pub request: Vec<u8>,
    client: Principal,
    keys: Vec<Key>,
    nonce: u32,
    is_first: bool,
}

impl Ask {
    /// Asks for the ticket with which a client gets others. `seed` is random text.
    ///
    /// # Errors
    /// The keytab has no key of the client.
    pub fn log_in(
        client: &Principal,
        keytab: &Keytab,
        (now_s, seed): (i64, &str),
    ) -> Result<Self, KerberosError> {
        let keys: Vec<Key> = keytab.keys(client).into_iter().cloned().collect();
        let Some(key) = keys.first() else {
            let why = format!("the keytab has no AES key for {client}; it contains: {keytab}");
            return Err(KerberosError::Refused(why));
        };
        let rng = SeededRandom::new(seed);
        let moment = PaEncTsEnc { patimestamp: time(now_s), pausec: Some(0.into()) };
        let proof = key.encrypt(USAGE_TIMESTAMP, rng.bytes("timestamp"), &encode(&moment)?);
        let etype = key.kind().number();
        let proof = EncryptedData { etype, kvno: None, cipher: proof.into() };
        let proof = PaData { r#type: PA_TIMESTAMP, value: encode(&proof)?.into() };
        let service = Principal::granting(&client.realm, &client.realm);
        let kinds = keys.iter().map(|key| key.kind()).collect::<Vec<_>>();
        let nonce = rng.number("nonce");
        let mut body = body(&service, &kinds, now_s, nonce);
        body.cname = Some(client.name());
        let request = encode(&AsReq(request(AS_REQ, proof, body)))?;
        let (realm, client) = (client.realm.clone(), client.clone());
        Ok(Self { realm, request, client, keys, nonce, is_first: true })
    }

    /// Asks for a ticket for a service. The response may be a referral, which [`super::Route`] follows.
    ///
    /// # Errors
    /// The message cannot be encoded.
    pub fn ticket(
        granting: &Ticket,
        service: &Principal,
        (now_s, seed): (i64, &str),
    ) -> Result<Self, KerberosError> {
        let rng = SeededRandom::new(seed);
        let nonce = rng.number("nonce");
        let mut body = body(service, &Kind::ALL, now_s, nonce);
        if service.grants_for().is_none() {
            body.kdc_options.0.set(CANONICALIZE, true);
            body.sname = Some(PrincipalName { r#type: HOST_BASED, ..service.name() });
        }
        let key = &granting.key;
        let sum = key.checksum(USAGE_TGS_SUM, &[&encode(&body)?]);
        let sum = Checksum { r#type: key.kind().checksum_number(), checksum: sum.into() };
        let mut authenticator = granting.authenticator(now_s);
        authenticator.cksum = Some(sum);
        let shown = granting.show(&authenticator, USAGE_TGS_AUTHENTICATOR, &rng)?;
        let shown = PaData { r#type: PA_TGS_REQ, value: encode(&shown)?.into() };
        let request = encode(&TgsReq(request(TGS_REQ, shown, body)))?;
        let (client, keys) = (granting.client.clone(), vec![key.clone()]);
        let realm = granting.kdc_realm().to_owned();
        Ok(Self { realm, request, client, keys, nonce, is_first: false })
    }

    /// Reads the answer.
    ///
    /// # Errors
    /// The KDC gives no ticket, or somebody else answered.
    pub fn read(self, answer: &[u8]) -> Result<Ticket, KerberosError> {
        if let Ok(error) = rasn::der::decode::<KrbError>(answer) {
            return Err(KerberosError::Refused(self.refusal(&error)));
        }
        let unread = "failed to decode the KDC's response";
        let (answer, usage): (KdcRep, u32) = if self.is_first {
            (decode::<AsRep>(answer, unread)?.0, USAGE_AS_REP)
        } else {
            (decode::<TgsRep>(answer, unread)?.0, USAGE_TGS_REP)
        };
        let sealed = &answer.enc_part;
        let fits = |key: &&Key| key.kind().number() == sealed.etype;
        let key = self.keys.iter().find(fits).ok_or(KerberosError::EncryptionType(sealed.etype))?;
        let plain = key.decrypt(usage, &sealed.cipher)?;
        // Some KDCs name both parts alike.
        let part: EncKdcRepPart = match rasn::der::decode::<EncAsRepPart>(&plain) {
            Ok(part) => part.0,
            Err(_) => decode::<EncTgsRepPart>(&plain, unread)?.0,
        };
        if part.nonce != self.nonce {
            return Err(KerberosError::Malformed("the KDC's response does not match the request"));
        }
        Ok(Ticket {
            client: self.client,
            service: Principal::of(&part.sname, &part.srealm),
            ends_s: part.end_time.0.timestamp(),
            ticket: answer.ticket,
            key: Key::new(part.key.r#type, &part.key.value)?,
        })
    }

    fn refusal(&self, error: &KrbError) -> String {
        let (client, realm) = (&self.client, &self.realm);
        let service = Principal::of(&error.sname, &error.realm);
        match error.error_code {
            6 => format!("the KDC of {realm} has no principal {client}"),
            7 => format!(
                "the KDC of {realm} has no service principal {service}: the name is built from \
                 sasl.kerberos.service.name and the target host"
            ),
            14 => format!(
                "the KDC of {realm} has no key for {client} with the keytab's encryption types"
            ),
            24 | 31 => {
                format!("the KDC of {realm} rejected the key of {client}: regenerate the keytab")
            }
            32 => format!("the ticket of {client} has expired: run kinit"),
            37 => format!(
                "the clock skew between this host and the KDC of {realm} exceeds five minutes"
            ),
            code => {
                let text = error.e_text.as_ref().map(KerberosString::text).unwrap_or_default();
                format!(
                    "the KDC of {realm} denied {client} a ticket for {service}: error {code} \
                     {text}"
                )
            }
        }
    }
}

fn request(kind: i32, data: PaData, req_body: KdcReqBody) -> KdcReq {
    KdcReq { pvno: VERSION.into(), msg_type: kind.into(), padata: Some(vec![data]), req_body }
}

fn body(service: &Principal, kinds: &[Kind], now_s: i64, nonce: u32) -> KdcReqBody {
    KdcReqBody {
        kdc_options: KdcOptions(no_flags()),
        cname: None,
        realm: service.realm(),
        sname: Some(service.name()),
        till: time(now_s + LIFETIME_S),
        nonce,
        etype: kinds.iter().map(|kind| kind.number()).collect(),
    }
}

/// 32 of them, as the standard wants.
pub(super) fn no_flags() -> BitString {
    BitString::from_element(0).repeat(4)
}

impl Ticket {
    /// The realm whose KDC accepts this ticket-granting ticket.
    pub(super) fn kdc_realm(&self) -> &str {
        self.service.grants_for().unwrap_or(&self.service.realm)
    }

    fn authenticator(&self, now_s: i64) -> Authenticator {
        Authenticator {
            authenticator_vno: VERSION.into(),
            crealm: self.client.realm(),
            cname: self.client.name(),
            cksum: None,
            cusec: Integer::from(0),
            ctime: time(now_s),
            subkey: None,
            seq_number: None,
            authorization_data: None,
        }
    }

    fn show(
        &self,
        authenticator: &Authenticator,
        usage: u32,
        rng: &SeededRandom,
    ) -> Result<ApReq, KerberosError> {
        let cipher = self.key.encrypt(usage, rng.bytes("authenticator"), &encode(authenticator)?);
        let etype = self.key.kind().number();
        Ok(ApReq {
            pvno: VERSION.into(),
            msg_type: AP_REQ.into(),
            ap_options: ApOptions(no_flags()),
            ticket: self.ticket.clone(),
            authenticator: EncryptedData { etype, kvno: None, cipher: cipher.into() },
        })
    }

    /// The first token for the service, and in what the client believes it from then on. `seed` is random text.
    ///
    /// # Errors
    /// The message cannot be encoded.
    pub fn present(&self, (now_s, seed): (i64, &str)) -> Result<(Vec<u8>, Context), KerberosError> {
        /// Messages are signed, and no other may come between.
        const FLAGS: u8 = 0x20 | 0x08 | 0x04;
        let rng = SeededRandom::new(seed);
        let kind = self.key.kind();
        let random: [u8; 32] = rng.bytes("key");
        let own = Key::new(kind.number(), random.get(..kind.key_bytes()).unwrap_or_default())?;
        let number = rng.number("sequence");
        let mut about = [0; 24];
        // 16 bytes would bind the log-in to a connection; then come the flags. The smallest byte is first.
        (about[0], about[20]) = (16, FLAGS);
        let mut authenticator = self.authenticator(now_s);
        authenticator.cksum = Some(Checksum { r#type: GSS_CHECKSUM, checksum: about.into() });
        let value = own.reveal().into();
        authenticator.subkey = Some(EncryptionKey { r#type: kind.number(), value });
        authenticator.seq_number = Some(number);
        let shown = self.show(&authenticator, USAGE_AUTHENTICATOR, &rng)?;
        let token = context::token(TokenId::ApReq, &encode(&shown)?);
        Ok((token, Context::new(own, Side::Client, number)))
    }
}
