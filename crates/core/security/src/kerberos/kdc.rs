//! The Kerberos initiator: requests tickets from a KDC and presents them to a service.

use rasn::types::{BitString, Integer};
use rasn_kerberos::{
    ApOptions, Checksum, EncryptedData, EncryptionKey, KdcOptions, PaData, PaEncTsEnc,
};

use super::accept::{AP_REQ, GSS_CHECKSUM, USAGE_AUTHENTICATOR, VERSION};
use super::context::{self, Context, Side, TokenId};
use super::crypto::{EncryptionType, Key};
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
/// The requested ticket lifetime. The KDC may grant a shorter one.
const LIFETIME_S: i64 = 24 * 3600;

/// A client's ticket for a service.
#[derive(Debug, Clone)]
pub struct Ticket {
    /// The client's principal.
    pub client: Principal,
    /// The service principal.
    pub service: Principal,
    /// The expiry time, in seconds since the Unix epoch.
    pub ends_s: i64,
    pub(super) ticket: messages::Ticket,
    pub(super) key: Key,
}

/// A request to a KDC, with the keys and the nonce that verify its response.
#[derive(Debug)]
pub struct Ask {
    /// The realm of the KDC.
    pub realm: String,
    /// The encoded request, without the four-byte length prefix that precedes it over TCP.
    pub request: Vec<u8>,
    client: Principal,
    keys: Vec<Key>,
    nonce: u32,
    is_as_req: bool,
}

/// The parts of a TGS-REQ that not every KDC accepts.
#[derive(Debug)]
pub(super) struct TicketOptions {
    pub(super) session_key_types: Vec<EncryptionType>,
    pub(super) allows_referral: bool,
}

impl Default for TicketOptions {
    fn default() -> Self {
        Self { session_key_types: EncryptionType::ALL.to_vec(), allows_referral: true }
    }
}

impl Ask {
    /// Builds an AS-REQ for a ticket-granting ticket. `seed` must be unpredictable.
    ///
    /// # Errors
    /// The keytab has no key for the client.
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
        let timestamp = PaEncTsEnc { patimestamp: time(now_s), pausec: Some(microseconds(&rng)) };
        let proof = key.encrypt(USAGE_TIMESTAMP, rng.bytes("timestamp"), &encode(&timestamp)?);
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
        Ok(Self { realm, request, client, keys, nonce, is_as_req: true })
    }

    /// Builds a TGS-REQ for a service ticket. The response may be a referral, which
    /// [`super::Route`] follows.
    ///
    /// # Errors
    /// The message cannot be encoded.
    pub fn ticket(
        granting: &Ticket,
        service: &Principal,
        (now_s, seed): (i64, &str),
    ) -> Result<Self, KerberosError> {
        Self::ticket_with(granting, service, &TicketOptions::default(), (now_s, seed))
    }

    /// Like [`Ask::ticket`], with other options.
    pub(super) fn ticket_with(
        granting: &Ticket,
        service: &Principal,
        options: &TicketOptions,
        (now_s, seed): (i64, &str),
    ) -> Result<Self, KerberosError> {
        let rng = SeededRandom::new(seed);
        let nonce = rng.number("nonce");
        let mut body = body(service, &options.session_key_types, now_s, nonce);
        if options.allows_referral && service.grants_for().is_none() {
            body.kdc_options.0.set(CANONICALIZE, true);
            body.sname = Some(PrincipalName { r#type: HOST_BASED, ..service.name() });
        }
        let key = &granting.key;
        let sum = key.checksum(USAGE_TGS_SUM, &[&encode(&body)?]);
        let sum = Checksum { r#type: key.kind().checksum_number(), checksum: sum.into() };
        let mut authenticator = granting.authenticator(now_s, &rng);
        authenticator.cksum = Some(sum);
        let ap_req = granting.ap_req(&authenticator, USAGE_TGS_AUTHENTICATOR, &rng)?;
        let ap_req = PaData { r#type: PA_TGS_REQ, value: encode(&ap_req)?.into() };
        let request = encode(&TgsReq(request(TGS_REQ, ap_req, body)))?;
        let (client, keys) = (granting.client.clone(), vec![key.clone()]);
        let realm = granting.kdc_realm().to_owned();
        Ok(Self { realm, request, client, keys, nonce, is_as_req: false })
    }

    /// Verifies the KDC's response and returns the ticket.
    ///
    /// # Errors
    /// The KDC rejected the request, or the response is malformed or not authentic.
    pub fn read(self, response: &[u8]) -> Result<Ticket, KerberosError> {
        if let Ok(error) = rasn::der::decode::<KrbError>(response) {
            return Err(KerberosError::Refused(self.error_message(&error)));
        }
        let decode_error = "failed to decode the KDC's response";
        let (response, usage): (KdcRep, u32) = if self.is_as_req {
            (decode::<AsRep>(response, decode_error)?.0, USAGE_AS_REP)
        } else {
            (decode::<TgsRep>(response, decode_error)?.0, USAGE_TGS_REP)
        };
        let encrypted = &response.enc_part;
        let has_etype = |key: &&Key| key.kind().number() == encrypted.etype;
        let key = self
            .keys
            .iter()
            .find(has_etype)
            .ok_or(KerberosError::EncryptionType(encrypted.etype))?;
        let plain = key.decrypt(usage, &encrypted.cipher)?;
        // Some KDCs use the same tag for the encrypted parts of AS-REP and TGS-REP, so try both.
        let part: EncKdcRepPart = match rasn::der::decode::<EncAsRepPart>(&plain) {
            Ok(part) => part.0,
            Err(_) => decode::<EncTgsRepPart>(&plain, decode_error)?.0,
        };
        if part.nonce != self.nonce {
            return Err(KerberosError::Malformed("the KDC's response does not match the request"));
        }
        Ok(Ticket {
            client: self.client,
            service: Principal::of(&part.sname, &part.srealm),
            ends_s: part.end_time.0.timestamp(),
            ticket: response.ticket,
            key: Key::new(part.key.r#type, &part.key.value)?,
        })
    }

    fn error_message(&self, error: &KrbError) -> String {
        let (client, realm) = (&self.client, &self.realm);
        let service = Principal::of(&error.sname, &error.realm);
        match error.error_code {
            6 => format!("the KDC of {realm} has no principal {client}"),
            7 => format!(
                "the KDC of {realm} has no service principal {service}: the name is built from \
                 sasl.kerberos.service.name and the target host"
            ),
            14 if !self.is_as_req => format!(
                "the KDC of {realm} supports none of the requested encryption types for the service: check \
                 its keys, and default_tgs_enctypes in krb5.conf"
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

/// Draws the microseconds of a timestamp, by which a replay cache tells the requests of one second apart
/// (RFC 4120, section 3.2.3).
fn microseconds(rng: &SeededRandom) -> Integer {
    (rng.number("microseconds") % 1_000_000).into()
}

fn request(kind: i32, data: PaData, req_body: KdcReqBody) -> KdcReq {
    KdcReq { pvno: VERSION.into(), msg_type: kind.into(), padata: Some(vec![data]), req_body }
}

fn body(service: &Principal, kinds: &[EncryptionType], now_s: i64, nonce: u32) -> KdcReqBody {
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

/// An empty flag set of 32 bits, the minimum length in RFC 4120.
pub(super) fn no_flags() -> BitString {
    BitString::from_element(0).repeat(4)
}

impl Ticket {
    /// The realm whose KDC accepts this ticket-granting ticket.
    pub(super) fn kdc_realm(&self) -> &str {
        self.service.grants_for().unwrap_or(&self.service.realm)
    }

    fn authenticator(&self, now_s: i64, rng: &SeededRandom) -> Authenticator {
        Authenticator {
            authenticator_vno: VERSION.into(),
            crealm: self.client.realm(),
            cname: self.client.name(),
            cksum: None,
            cusec: microseconds(rng),
            ctime: time(now_s),
            subkey: None,
            seq_number: None,
            authorization_data: None,
        }
    }

    fn ap_req(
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

    /// Returns the initial context token for the service, and the client's security context. `seed`
    /// must be unpredictable.
    ///
    /// # Errors
    /// The message cannot be encoded.
    pub fn present(&self, (now_s, seed): (i64, &str)) -> Result<(Vec<u8>, Context), KerberosError> {
        /// The GSS-API flags for integrity, sequencing and replay detection.
        const FLAGS: u8 = 0x20 | 0x08 | 0x04;
        let rng = SeededRandom::new(seed);
        let kind = self.key.kind();
        let random: [u8; 32] = rng.bytes("key");
        let subkey = Key::new(kind.number(), random.get(..kind.key_bytes()).unwrap_or_default())?;
        let number = rng.number("sequence");
        let mut gss_checksum = [0; 24];
        // The little-endian layout is the length 16, 16 bytes of unused channel bindings, and the
        // flags.
        (gss_checksum[0], gss_checksum[20]) = (16, FLAGS);
        let mut authenticator = self.authenticator(now_s, &rng);
        authenticator.cksum =
            Some(Checksum { r#type: GSS_CHECKSUM, checksum: gss_checksum.into() });
        let value = subkey.reveal().into();
        authenticator.subkey = Some(EncryptionKey { r#type: kind.number(), value });
        authenticator.seq_number = Some(number);
        let ap_req = self.ap_req(&authenticator, USAGE_AUTHENTICATOR, &rng)?;
        let token = context::token(TokenId::ApReq, &encode(&ap_req)?);
        Ok((token, Context::new(subkey, Side::Client, number)))
    }
}
