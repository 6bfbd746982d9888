//! Parses the credential cache file that `kinit` writes.

use bytes::Buf;

use super::crypto::Key;
use super::kdc::Ticket;
use super::{KerberosError, Principal, decode};

/// A credential cache: the tickets of one user.
#[derive(Debug, Clone)]
pub struct Cache {
    /// The owner of the tickets.
    pub client: Principal,
    tickets: Vec<Ticket>,
}

impl Cache {
    /// Parses a credential cache of format 3 or 4.
    ///
    /// # Errors
    /// The file is truncated or is not a credential cache.
    pub fn parse(file: &[u8]) -> Result<Self, KerberosError> {
        let mut rest = match file {
            [5, 4, rest @ ..] => {
                let (len, rest) = rest.split_first_chunk().unwrap_or((&[0; 2], rest));
                rest.get(u16::from_be_bytes(*len).into()..).unwrap_or_default()
            }
            [5, 3, rest @ ..] => rest,
            _ => return Err(KerberosError::Malformed("the file is not a Kerberos ticket cache")),
        };
        let truncated = KerberosError::Malformed("the ticket cache is truncated");
        let client = principal(&mut rest).ok_or_else(|| truncated.clone())?;
        let is_format_3 = file.get(1) == Some(&3);
        let mut tickets = Vec::new();
        while !rest.is_empty() {
            tickets.extend(ticket(&mut rest, is_format_3).ok_or_else(|| truncated.clone())?);
        }
        Ok(Self { client, tickets })
    }

    /// An unexpired ticket for the service, if the cache has one.
    #[must_use]
    pub fn ticket(&self, service: &Principal, now_s: i64) -> Option<&Ticket> {
        let is_usable = |ticket: &&Ticket| ticket.service == *service && ticket.ends_s > now_s;
        self.tickets.iter().find(is_usable)
    }

    /// The unexpired ticket-granting ticket for the client's realm, if the cache has one.
    #[must_use]
    pub fn granting(&self, now_s: i64) -> Option<&Ticket> {
        let realm = &self.client.realm;
        self.ticket(&Principal::granting(realm, realm), now_s)
    }
}

fn data<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = rest.try_get_u32().ok()?;
    let (data, after) = rest.split_at_checked(len as usize)?;
    *rest = after;
    Some(data)
}

fn principal(rest: &mut &[u8]) -> Option<Principal> {
    let text = |rest: &mut &[u8]| Some(String::from_utf8_lossy(data(rest)?).into_owned());
    let _kind = rest.try_get_u32().ok()?;
    let parts = rest.try_get_u32().ok()?;
    let realm = text(rest)?;
    let parts = (0..parts).map(|_| text(rest)).collect::<Option<_>>()?;
    Some(Principal { parts, realm })
}

/// Reads one entry. Returns `None` if it is truncated, and `Some(None)` if it is not a usable
/// ticket.
fn ticket(rest: &mut &[u8], is_format_3: bool) -> Option<Option<Ticket>> {
    let client = principal(rest)?;
    let service = principal(rest)?;
    let kind = rest.try_get_u16().ok()?;
    if is_format_3 {
        rest.try_get_u16().ok()?;
    }
    let key = Key::new(kind.into(), data(rest)?);
    let times = [(); 4].map(|()| rest.try_get_u32().ok());
    let ends_s = times.get(2).copied()??.into();
    // Skip the user-to-user marker and the ticket flags.
    *rest = rest.get(5..)?;
    for _ in 0..2 {
        for _ in 0..rest.try_get_u32().ok()? {
            rest.try_get_u16().ok()?;
            data(rest)?;
        }
    }
    let ticket = decode(data(rest)?, "");
    data(rest)?;
    let (Ok(key), Ok(ticket)) = (key, ticket) else { return Some(None) };
    Some(Some(Ticket { client, service, ends_s, ticket, key }))
}
