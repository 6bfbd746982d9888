//! GSS-API token framing, and message signing in an established security context (RFC 4121).

use super::KerberosError;
use super::crypto::Key;
use crate::der;

/// The DER-encoded OID of the Kerberos 5 mechanism, `1.2.840.113554.1.2.2`.
const MECHANISM: [u8; 11] = [0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x02];
/// The DER tag of a context token: `[APPLICATION 0]`, constructed.
const TOKEN: u8 = 0x60;

/// The `TOK_ID` of a context token, which identifies the message inside (RFC 4121, section 4.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenId {
    ApReq = 0x0100,
    ApRep = 0x0200,
}

pub(super) fn token(inside: TokenId, message: &[u8]) -> Vec<u8> {
    let id = (inside as u16).to_be_bytes();
    der::value(TOKEN, &[&MECHANISM[..], &id, message].concat())
}

/// Strips the GSS-API framing from a token and returns the Kerberos message.
pub(super) fn open(inside: TokenId, token: &[u8]) -> Result<&[u8], KerberosError> {
    let (content, _) =
        der::read(TOKEN, token).ok_or(KerberosError::Malformed("not a GSS-API token"))?;
    let message = content.strip_prefix(&MECHANISM);
    let message = message.ok_or(KerberosError::Malformed("not a Kerberos 5 token"))?;
    let message = message.strip_prefix(&(inside as u16).to_be_bytes());
    message.ok_or(KerberosError::Malformed("the token has an unexpected message type"))
}

/// The role in a security context: the initiator (client) or the acceptor (service).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Service,
}

impl Side {
    /// The key usage of the Wrap tokens that this side sends (RFC 4121, section 2).
    const fn usage(self) -> u32 {
        match self {
            Self::Service => 22,
            Self::Client => 24,
        }
    }

    /// The `SentByAcceptor` bit in the flags of those tokens.
    const fn flag(self) -> u8 {
        matches!(self, Self::Service) as u8
    }

    const fn other(self) -> Self {
        match self {
            Self::Client => Self::Service,
            Self::Service => Self::Client,
        }
    }
}

/// One side of an established GSS-API security context.
#[derive(Debug)]
pub struct Context {
    key: Key,
    side: Side,
    /// The sequence number of the next outgoing message. Incoming sequence numbers are not checked:
    /// some clients start at zero, and each peer sends only one message.
    sequence: u64,
}

/// The `TOK_ID` of a Wrap token.
const SIGNED: [u8; 2] = [5, 4];
/// The flag of a Wrap token whose payload is encrypted.
const SEALED: u8 = 2;
const HEADER: usize = 16;

impl Context {
    pub(super) const fn new(key: Key, side: Side, sequence: u32) -> Self {
        Self { key, side, sequence: sequence as u64 }
    }

    /// Signs a message.
    pub fn sign(&mut self, message: &[u8]) -> Vec<u8> {
        let start = [SIGNED[0], SIGNED[1], self.side.flag(), 0xff];
        let sequence = self.sequence.to_be_bytes();
        self.sequence += 1;
        // The checksum covers the header with its checksum length (EC) and rotation (RRC) set to zero.
        let sum = self.key.checksum(self.side.usage(), &[message, &start, &[0; 4], &sequence]);
        let [sum_a, sum_b] = (sum.len() as u16).to_be_bytes();
        [&start[..], &[sum_a, sum_b, 0, 0], &sequence, message, &sum].concat()
    }

    /// Verifies a Wrap token from the peer and returns its payload.
    ///
    /// # Errors
    /// The token is malformed or its checksum is wrong.
    pub fn verify(&self, signed: &[u8]) -> Result<Vec<u8>, KerberosError> {
        let truncated = KerberosError::Malformed("a signed message is truncated");
        let (header, rest) =
            signed.split_first_chunk::<HEADER>().ok_or_else(|| truncated.clone())?;
        let [a, b, flags, filler, sum_a, sum_b, rrc_a, rrc_b, sequence @ ..] = *header;
        if [a, b] != SIGNED || filler != 0xff || flags & SEALED != 0 {
            return Err(KerberosError::Malformed("expected a signed message"));
        }
        let other = self.side.other();
        if flags & 1 != other.flag() {
            return Err(KerberosError::Malformed("a signed message has the wrong direction flag"));
        }
        let mut rest = rest.to_vec();
        // Undo the right rotation that some implementations apply (RRC; RFC 4121, section 4.2.5).
        let rotation = u16::from_be_bytes([rrc_a, rrc_b]);
        let shift = usize::from(rotation).checked_rem(rest.len()).unwrap_or(0);
        rest.rotate_left(shift);
        let sum_len = usize::from(u16::from_be_bytes([sum_a, sum_b]));
        let len = rest.len().checked_sub(sum_len).ok_or(truncated)?;
        let sum = rest.split_off(len);
        let plain = [a, b, flags, filler, 0, 0, 0, 0];
        if !self.key.has_checksum(other.usage(), &[&rest, &plain, &sequence], &sum) {
            return Err(KerberosError::WrongKey);
        }
        Ok(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_side_verifies_only_unmodified_messages_of_its_peer() {
        let key = || Key::new(18, &[1; 32]).unwrap();
        let mut client = Context::new(key(), Side::Client, 5);
        let mut service = Context::new(key(), Side::Service, 7);
        for text in [&b""[..], b"a message"] {
            let signed = client.sign(text);
            for at in 0..signed.len() {
                let mut changed = signed.clone();
                changed[at] ^= 1;
                assert!(service.verify(&changed).is_err(), "{at}");
                assert!(service.verify(&signed[..at]).is_err(), "{at}");
            }
            assert_eq!(service.verify(&signed).unwrap(), text);
            assert!(client.verify(&signed).is_err(), "sent back");
        }
        let mut signed = service.sign(b"turned");
        signed[6..8].copy_from_slice(&12u16.to_be_bytes());
        signed[HEADER..].rotate_right(12);
        assert_eq!(client.verify(&signed).unwrap(), b"turned");
    }

    #[test]
    fn a_token_has_one_message() {
        let token = token(TokenId::ApReq, b"message");
        assert_eq!(open(TokenId::ApReq, &token).unwrap(), b"message");
        assert!(open(TokenId::ApRep, &token).is_err());
        assert!((0..token.len()).all(|len| open(TokenId::ApReq, &token[..len]).is_err()));
    }
}
