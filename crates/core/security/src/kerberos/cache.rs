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
                // Skip the header that format 4 adds.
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
            read_entry(&mut rest, is_format_3, &mut tickets).ok_or_else(|| truncated.clone())?;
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

/// Reads one entry, and adds it to `tickets` if it is a usable ticket. Returns `None` if it is truncated.
fn read_entry(rest: &mut &[u8], is_format_3: bool, tickets: &mut Vec<Ticket>) -> Option<()> {
    let client = principal(rest)?;
    let service = principal(rest)?;
    let kind = rest.try_get_u16().ok()?;
    if is_format_3 {
        // Format 3 repeats the encryption type.
        rest.try_get_u16().ok()?;
    }
    let key = Key::new(kind.into(), data(rest)?);
    let [_authenticated, _starts, ends, _renewable_until] =
        [(); 4].map(|()| rest.try_get_u32().ok());
    let ends_s = ends?.into();
    // Skip the user-to-user marker and the ticket flags.
    *rest = rest.get(5..)?;
    // Skip the addresses and the authorization data: two lists whose items have a type and a value.
    for _ in 0..2 {
        for _ in 0..rest.try_get_u32().ok()? {
            rest.try_get_u16().ok()?;
            data(rest)?;
        }
    }
    let ticket = decode(data(rest)?, "");
    // Skip the second ticket, which only user-to-user authentication has.
    data(rest)?;
    if let (Ok(key), Ok(ticket)) = (key, ticket) {
        tickets.push(Ticket { client, service, ends_s, ticket, key });
    }
    Some(())
}
