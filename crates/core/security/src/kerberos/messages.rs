//! The messages of RFC 4120, section 5, that contain names.
//!
//! MIT Kerberos, Active Directory and Java put UTF-8 into a `GeneralString`. The type of that name in `rasn` rejects the
//! bytes 0x80 to 0xA0, which UTF-8 uses, so `rasn_kerberos` supplies only the types without names.

use rasn::prelude::*;
use rasn_kerberos::{
    ApOptions, AuthorizationData, Checksum, EncryptedData, EncryptionKey, HostAddresses,
    KdcOptions, KerberosTime, LastReq, PaData, TicketFlags, TransitedEncoding,
};

use super::Principal;

/// The name types NT-PRINCIPAL and NT-SRV-INST (RFC 4120, section 6.2).
const USER: i32 = 1;
const SERVICE: i32 = 2;

/// The first part of the name of a ticket-granting service.
const KRBTGT: &str = "krbtgt";

/// Any bytes, with the tag of a `GeneralString`.
#[derive(AsnType, Clone, Debug, Decode, Encode, PartialEq)]
#[rasn(tag(universal, 27), delegate)]
pub(super) struct KerberosString(OctetString);

impl KerberosString {
    pub(super) fn new(text: &str) -> Self {
        Self(text.as_bytes().to_vec().into())
    }

    /// Decodes UTF-8. Like Java, it replaces invalid sequences.
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }
}

#[derive(AsnType, Clone, Debug, Decode, Encode)]
pub(super) struct PrincipalName {
    #[rasn(tag(explicit(0)))]
    pub(super) r#type: i32,
    #[rasn(tag(explicit(1)))]
    pub(super) string: Vec<KerberosString>,
}

impl Principal {
    /// The ticket-granting service for the realm `of`, as registered in the realm `at`:
    /// `krbtgt/OF@AT`.
    pub(super) fn granting(of: &str, at: &str) -> Self {
        Self { parts: vec![KRBTGT.to_owned(), of.to_owned()], realm: at.to_owned() }
    }

    /// The realm for which this principal grants tickets, if it is a ticket-granting service.
    pub(super) fn grants_for(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [first, realm] if first == KRBTGT => Some(realm),
            _ => None,
        }
    }

    /// Compares principals case-insensitively, as Active Directory and Java's keytab lookup do.
    pub(super) fn eq_ignore_case(&self, other: &Self) -> bool {
        let same = |(a, b): (&String, &String)| a.to_lowercase() == b.to_lowercase();
        self.parts.len() == other.parts.len()
            && same((&self.realm, &other.realm))
            && self.parts.iter().zip(&other.parts).all(same)
    }

    pub(super) fn of(name: &PrincipalName, realm: &KerberosString) -> Self {
        Self { parts: name.string.iter().map(KerberosString::text).collect(), realm: realm.text() }
    }

    /// The wire form of the name, which excludes the realm.
    pub(super) fn name(&self) -> PrincipalName {
        let string = self.parts.iter().map(|part| KerberosString::new(part)).collect();
        PrincipalName { r#type: if self.parts.len() > 1 { SERVICE } else { USER }, string }
    }

    pub(super) fn realm(&self) -> KerberosString {
        KerberosString::new(&self.realm)
    }
}

#[derive(AsnType, Clone, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 1)))]
pub(super) struct Ticket {
    #[rasn(tag(explicit(0)))]
    pub(super) tkt_vno: Integer,
    #[rasn(tag(explicit(1)))]
    pub(super) realm: KerberosString,
    #[rasn(tag(explicit(2)))]
    pub(super) sname: PrincipalName,
    #[rasn(tag(explicit(3)))]
    pub(super) enc_part: EncryptedData,
}

#[derive(AsnType, Clone, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 3)))]
pub(super) struct EncTicketPart {
    #[rasn(tag(explicit(0)))]
    pub(super) flags: TicketFlags,
    #[rasn(tag(explicit(1)))]
    pub(super) key: EncryptionKey,
    #[rasn(tag(explicit(2)))]
    pub(super) crealm: KerberosString,
    #[rasn(tag(explicit(3)))]
    pub(super) cname: PrincipalName,
    #[rasn(tag(explicit(4)))]
    pub(super) transited: TransitedEncoding,
    #[rasn(tag(explicit(5)))]
    pub(super) auth_time: KerberosTime,
    #[rasn(tag(explicit(6)))]
    pub(super) start_time: Option<KerberosTime>,
    #[rasn(tag(explicit(7)))]
    pub(super) end_time: KerberosTime,
    #[rasn(tag(explicit(8)))]
    pub(super) renew_till: Option<KerberosTime>,
    #[rasn(tag(explicit(9)))]
    pub(super) caddr: Option<HostAddresses>,
    #[rasn(tag(explicit(10)))]
    pub(super) authorization_data: Option<AuthorizationData>,
}

#[derive(AsnType, Clone, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 14)))]
pub(super) struct ApReq {
    #[rasn(tag(explicit(0)))]
    pub(super) pvno: Integer,
    #[rasn(tag(explicit(1)))]
    pub(super) msg_type: Integer,
    #[rasn(tag(explicit(2)))]
    pub(super) ap_options: ApOptions,
    #[rasn(tag(explicit(3)))]
    pub(super) ticket: Ticket,
    #[rasn(tag(explicit(4)))]
    pub(super) authenticator: EncryptedData,
}

#[derive(AsnType, Clone, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 2)))]
pub(super) struct Authenticator {
    #[rasn(tag(explicit(0)))]
    pub(super) authenticator_vno: Integer,
    #[rasn(tag(explicit(1)))]
    pub(super) crealm: KerberosString,
    #[rasn(tag(explicit(2)))]
    pub(super) cname: PrincipalName,
    #[rasn(tag(explicit(3)))]
    pub(super) cksum: Option<Checksum>,
    #[rasn(tag(explicit(4)))]
    pub(super) cusec: Integer,
    #[rasn(tag(explicit(5)))]
    pub(super) ctime: KerberosTime,
    #[rasn(tag(explicit(6)))]
    pub(super) subkey: Option<EncryptionKey>,
    #[rasn(tag(explicit(7)))]
    pub(super) seq_number: Option<u32>,
    #[rasn(tag(explicit(8)))]
    pub(super) authorization_data: Option<AuthorizationData>,
}

#[derive(AsnType, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 10)), delegate)]
pub(super) struct AsReq(pub(super) KdcReq);

#[derive(AsnType, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 12)), delegate)]
pub(super) struct TgsReq(pub(super) KdcReq);

#[derive(AsnType, Clone, Debug, Decode, Encode)]
pub(super) struct KdcReq {
    #[rasn(tag(explicit(1)))]
    pub(super) pvno: Integer,
    #[rasn(tag(explicit(2)))]
    pub(super) msg_type: Integer,
    #[rasn(tag(explicit(3)))]
    pub(super) padata: Option<Vec<PaData>>,
    #[rasn(tag(explicit(4)))]
    pub(super) req_body: KdcReqBody,
}

/// KDC-REQ-BODY, without the optional fields that this client never sends.
#[derive(AsnType, Clone, Debug, Decode, Encode)]
pub(super) struct KdcReqBody {
    #[rasn(tag(explicit(0)))]
    pub(super) kdc_options: KdcOptions,
    #[rasn(tag(explicit(1)))]
    pub(super) cname: Option<PrincipalName>,
    #[rasn(tag(explicit(2)))]
    pub(super) realm: KerberosString,
    #[rasn(tag(explicit(3)))]
    pub(super) sname: Option<PrincipalName>,
    #[rasn(tag(explicit(5)))]
    pub(super) till: KerberosTime,
    #[rasn(tag(explicit(7)))]
    pub(super) nonce: u32,
    #[rasn(tag(explicit(8)))]
    pub(super) etype: Vec<i32>,
}

#[derive(AsnType, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 11)), delegate)]
pub(super) struct AsRep(pub(super) KdcRep);

#[derive(AsnType, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 13)), delegate)]
pub(super) struct TgsRep(pub(super) KdcRep);

#[derive(AsnType, Clone, Debug, Decode, Encode)]
pub(super) struct KdcRep {
    #[rasn(tag(explicit(0)))]
    pub(super) pvno: Integer,
    #[rasn(tag(explicit(1)))]
    pub(super) msg_type: Integer,
    #[rasn(tag(explicit(2)))]
    pub(super) padata: Option<Vec<PaData>>,
    #[rasn(tag(explicit(3)))]
    pub(super) crealm: KerberosString,
    #[rasn(tag(explicit(4)))]
    pub(super) cname: PrincipalName,
    #[rasn(tag(explicit(5)))]
    pub(super) ticket: Ticket,
    #[rasn(tag(explicit(6)))]
    pub(super) enc_part: EncryptedData,
}

#[derive(AsnType, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 25)), delegate)]
pub(super) struct EncAsRepPart(pub(super) EncKdcRepPart);

#[derive(AsnType, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 26)), delegate)]
pub(super) struct EncTgsRepPart(pub(super) EncKdcRepPart);

#[derive(AsnType, Clone, Debug, Decode, Encode)]
pub(super) struct EncKdcRepPart {
    #[rasn(tag(explicit(0)))]
    pub(super) key: EncryptionKey,
    #[rasn(tag(explicit(1)))]
    pub(super) last_req: LastReq,
    #[rasn(tag(explicit(2)))]
    pub(super) nonce: u32,
    #[rasn(tag(explicit(3)))]
    pub(super) key_expiration: Option<KerberosTime>,
    #[rasn(tag(explicit(4)))]
    pub(super) flags: TicketFlags,
    #[rasn(tag(explicit(5)))]
    pub(super) auth_time: KerberosTime,
    #[rasn(tag(explicit(6)))]
    pub(super) start_time: Option<KerberosTime>,
    #[rasn(tag(explicit(7)))]
    pub(super) end_time: KerberosTime,
    #[rasn(tag(explicit(8)))]
    pub(super) renew_till: Option<KerberosTime>,
    #[rasn(tag(explicit(9)))]
    pub(super) srealm: KerberosString,
    #[rasn(tag(explicit(10)))]
    pub(super) sname: PrincipalName,
    #[rasn(tag(explicit(11)))]
    pub(super) caddr: Option<HostAddresses>,
    #[rasn(tag(explicit(12)))]
    pub(super) encrypted_pa_data: Option<Vec<PaData>>,
}

#[derive(AsnType, Clone, Debug, Decode, Encode)]
#[rasn(tag(explicit(application, 30)))]
pub(super) struct KrbError {
    #[rasn(tag(explicit(0)))]
    pub(super) pvno: Integer,
    #[rasn(tag(explicit(1)))]
    pub(super) msg_type: Integer,
    #[rasn(tag(explicit(2)))]
    pub(super) ctime: Option<KerberosTime>,
    #[rasn(tag(explicit(3)))]
    pub(super) cusec: Option<Integer>,
    #[rasn(tag(explicit(4)))]
    pub(super) stime: KerberosTime,
    #[rasn(tag(explicit(5)))]
    pub(super) susec: Integer,
    #[rasn(tag(explicit(6)))]
    pub(super) error_code: i32,
    #[rasn(tag(explicit(7)))]
    pub(super) crealm: Option<KerberosString>,
    #[rasn(tag(explicit(8)))]
    pub(super) cname: Option<PrincipalName>,
    #[rasn(tag(explicit(9)))]
    pub(super) realm: KerberosString,
    #[rasn(tag(explicit(10)))]
    pub(super) sname: PrincipalName,
    #[rasn(tag(explicit(11)))]
    pub(super) e_text: Option<KerberosString>,
    #[rasn(tag(explicit(12)))]
    pub(super) e_data: Option<OctetString>,
}
