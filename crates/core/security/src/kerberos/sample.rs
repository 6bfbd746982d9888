//! Tickets and files with fixed keys, for tests and fuzzing. Not a stable interface.
//!
//! A fuzzer cannot guess a checksum, so [`token`] encrypts its bytes to let them reach the inner decoders.

use rasn_kerberos::{ApOptions, EncryptedData, EncryptionKey, TicketFlags, TransitedEncoding};

use super::accept::{AP_REQ, USAGE_AUTHENTICATOR, USAGE_TICKET, VERSION};
use super::context::{self, TokenId};
use super::crypto::{EncryptionType, Key};
use super::kdc::{Ticket, no_flags};
use super::messages::{self, ApReq, EncTicketPart};
use super::{KerberosError, Principal, decode, encode, time};

/// The service that the tickets are for.
pub const SERVICE: &str = "kafka/host@EXAM";
/// The key of [`SERVICE`], of encryption type 18.
pub const SERVICE_KEY: [u8; 32] = [3; 32];
/// A time at which the tickets are valid.
pub const NOW_S: i64 = 1_000_000_000;
pub(super) const HOUR: i64 = 3600;

/// A keytab. Each key has a principal, a version and an encryption type.
#[must_use]
pub fn keytab_file(keys: &[(&str, u32, i32, &[u8])]) -> Vec<u8> {
    let text = |text: &str| [&(text.len() as u16).to_be_bytes()[..], text.as_bytes()].concat();
    let mut file = vec![5, 2];
    for (principal, version, kind, key) in keys {
        let principal = Principal::parse(principal, "");
        let mut entry = (principal.parts.len() as u16).to_be_bytes().to_vec();
        entry.extend(text(&principal.realm));
        principal.parts.iter().for_each(|part| entry.extend(text(part)));
        entry.extend([0; 8]);
        entry.push(*version as u8);
        entry.extend((*kind as u16).to_be_bytes());
        entry.extend((key.len() as u16).to_be_bytes());
        entry.extend(*key);
        entry.extend(version.to_be_bytes());
        file.extend((entry.len() as u32).to_be_bytes());
        file.extend(entry);
    }
    file
}

/// A credential cache with a ticket of `client` for [`SERVICE`].
///
/// # Errors
/// A message cannot be encoded.
pub fn cache_file(client: &str) -> Result<Vec<u8>, KerberosError> {
    let data = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat();
    let name = |principal: &Principal| {
        let mut name = [1, principal.parts.len() as u32].map(u32::to_be_bytes).concat();
        name.extend(data(principal.realm.as_bytes()));
        principal.parts.iter().for_each(|part| name.extend(data(part.as_bytes())));
        name
    };
    let Ticket { client, service, ends_s, ticket, key } = ticket(18, client, |_| {})?;
    let mut file = vec![5, 4, 0, 0];
    file.extend([&client, &client, &service].map(name).concat());
    file.extend([0, 18]);
    file.extend(data(key.reveal()));
    file.extend([0, 0, ends_s as u32, 0].map(u32::to_be_bytes).concat());
    // No flags, addresses or authorization data.
    file.extend([0; 13]);
    file.extend([data(&encode(&ticket)?), data(&[])].concat());
    Ok(file)
}

/// The decrypted ticket and authenticator of a valid token, whose session key has the encryption type `etype`.
///
/// # Errors
/// The encryption type is not supported.
pub fn plaintexts(etype: i32, client: &str) -> Result<[Vec<u8>; 2], KerberosError> {
    let ticket = ticket(etype, client, |_| {})?;
    let (token, _) = ticket.present((NOW_S, "sample"))?;
    let request: ApReq = decode(context::open(TokenId::ApReq, &token)?, "the sample is invalid")?;
    Ok([
        Key::new(18, &SERVICE_KEY)?.decrypt(USAGE_TICKET, &request.ticket.enc_part.cipher)?,
        ticket.key.decrypt(USAGE_AUTHENTICATOR, &request.authenticator.cipher)?,
    ])
}

/// The reverse of [`plaintexts`], for any bytes that are not empty.
///
/// # Errors
/// The encryption type is not supported.
pub fn token(etype: i32, ticket: &[u8], authenticator: &[u8]) -> Result<Vec<u8>, KerberosError> {
    let cipher = session_key(etype)?.encrypt(USAGE_AUTHENTICATOR, [0; 16], authenticator).into();
    let request = ApReq {
        pvno: VERSION.into(),
        msg_type: AP_REQ.into(),
        ap_options: ApOptions(no_flags()),
        ticket: encrypt_ticket(ticket)?,
        authenticator: EncryptedData { etype, kvno: None, cipher },
    };
    Ok(context::token(TokenId::ApReq, &encode(&request)?))
}

/// A ticket of `client` for [`SERVICE`] that is valid from [`NOW_S`] until `ends_s`.
///
/// # Errors
/// A message cannot be encoded.
pub fn ticket_until(client: &str, ends_s: i64) -> Result<Ticket, KerberosError> {
    Ok(Ticket { ends_s, ..ticket(18, client, |part| part.end_time = time(ends_s))? })
}

/// Issues a ticket as a KDC would. `change` edits its contents before they are encrypted.
pub(super) fn ticket(
    etype: i32,
    client: &str,
    change: impl FnOnce(&mut EncTicketPart),
) -> Result<Ticket, KerberosError> {
    let (client, service) = (Principal::parse(client, ""), Principal::parse(SERVICE, ""));
    let key = session_key(etype)?;
    let mut part = EncTicketPart {
        flags: TicketFlags(no_flags()),
        key: EncryptionKey { r#type: etype, value: key.reveal().into() },
        crealm: client.realm(),
        cname: client.name(),
        transited: TransitedEncoding { r#type: 0, contents: vec![].into() },
        auth_time: time(NOW_S - HOUR),
        start_time: None,
        end_time: time(NOW_S + HOUR),
        renew_till: None,
        caddr: None,
        authorization_data: None,
    };
    change(&mut part);
    let ticket = encrypt_ticket(&encode(&part)?)?;
    Ok(Ticket { client, service, ends_s: NOW_S + HOUR, ticket, key })
}

fn session_key(etype: i32) -> Result<Key, KerberosError> {
    Key::new(
        etype,
        &vec![5; EncryptionType::from_number(etype).map_or(0, EncryptionType::key_bytes)],
    )
}

fn encrypt_ticket(plaintext: &[u8]) -> Result<messages::Ticket, KerberosError> {
    let service = Principal::parse(SERVICE, "");
    let cipher = Key::new(18, &SERVICE_KEY)?.encrypt(USAGE_TICKET, [0; 16], plaintext).into();
    Ok(messages::Ticket {
        tkt_vno: VERSION.into(),
        realm: service.realm(),
        sname: service.name(),
        enc_part: EncryptedData { etype: 18, kvno: Some(2), cipher },
    })
}
