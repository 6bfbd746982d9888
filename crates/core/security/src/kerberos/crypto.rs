//! Kerberos key derivation, encryption and checksums: AES-CTS with an HMAC (RFC 3962, RFC 8009).

use aes::cipher::{Array, BlockCipherDecrypt, BlockCipherEncrypt};
use aes::{Aes128, Aes256};
use cts::cipher::InnerIvInit;
use cts::{CbcCs3, Decrypt, Encrypt};
use hmac::{Hmac, KeyInit};
use sha1::Sha1;
use sha2::{Sha256, Sha384};
use subtle::ConstantTimeEq;

use super::KerberosError;
use crate::Secret;
use crate::sasl::mac;

const BLOCK: usize = 16;

/// A supported encryption type. Like Java, Ottla rejects the older DES and RC4 types.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EncryptionType {
    Aes128Sha1,
    Aes256Sha1,
    Aes128Sha256,
    Aes256Sha384,
}

/// The purpose of a derived key. The value is the last byte of the derivation constant.
#[derive(Debug, Clone, Copy)]
enum Purpose {
    Encryption = 0xaa,
    Integrity = 0x55,
    Checksum = 0x99,
}

impl EncryptionType {
    /// All encryption types, strongest first.
    pub(super) const ALL: [Self; 4] =
        [Self::Aes256Sha384, Self::Aes128Sha256, Self::Aes256Sha1, Self::Aes128Sha1];

    pub(super) fn from_number(number: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.number() == number)
    }

    /// Parses a list of `krb5.conf`, in which a minus sign removes a type. Skips unsupported types.
    pub(super) fn parse_list(list: &str) -> Vec<Self> {
        let mut kinds = Vec::new();
        for word in list.to_lowercase().split([' ', '\t', ',']) {
            let named: &[Self] = match word.trim_start_matches(['+', '-']) {
                "default" | "aes" => &Self::ALL,
                "aes128-cts-hmac-sha1-96" | "aes128-cts" | "aes128-sha1" => &[Self::Aes128Sha1],
                "aes256-cts-hmac-sha1-96" | "aes256-cts" | "aes256-sha1" => &[Self::Aes256Sha1],
                "aes128-cts-hmac-sha256-128" | "aes128-sha2" => &[Self::Aes128Sha256],
                "aes256-cts-hmac-sha384-192" | "aes256-sha2" => &[Self::Aes256Sha384],
                _ => &[],
            };
            for kind in named {
                if word.starts_with('-') {
                    kinds.retain(|other| other != kind);
                } else if !kinds.contains(kind) {
                    kinds.push(*kind);
                }
            }
        }
        kinds
    }

    pub(super) const fn number(self) -> i32 {
        match self {
            Self::Aes128Sha1 => 17,
            Self::Aes256Sha1 => 18,
            Self::Aes128Sha256 => 19,
            Self::Aes256Sha384 => 20,
        }
    }

    /// The number of the checksum type that belongs to this encryption type.
    pub(super) const fn checksum_number(self) -> i32 {
        match self {
            Self::Aes128Sha1 => 15,
            Self::Aes256Sha1 => 16,
            Self::Aes128Sha256 => 19,
            Self::Aes256Sha384 => 20,
        }
    }

    pub(super) const fn key_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes128Sha256 => 16,
            Self::Aes256Sha1 | Self::Aes256Sha384 => 32,
        }
    }

    const fn mac_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => 12,
            Self::Aes128Sha256 => 16,
            Self::Aes256Sha384 => 24,
        }
    }

    const fn has_sha1(self) -> bool {
        matches!(self, Self::Aes128Sha1 | Self::Aes256Sha1)
    }

    fn hmac(self, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => mac::<Hmac<Sha1>>(key, parts),
            Self::Aes128Sha256 => mac::<Hmac<Sha256>>(key, parts),
            Self::Aes256Sha384 => mac::<Hmac<Sha384>>(key, parts),
        }
    }
}

/// A key of a user, a service or a session.
#[derive(Debug, Clone)]
pub(super) struct Key {
    kind: EncryptionType,
    bytes: Secret,
}

impl Key {
    /// Creates a key of the encryption type `number`.
    ///
    /// # Errors
    /// The type is not supported, or the key has the wrong length for it.
    pub(super) fn new(number: i32, bytes: &[u8]) -> Result<Self, KerberosError> {
        let kind =
            EncryptionType::from_number(number).ok_or(KerberosError::EncryptionType(number))?;
        if bytes.len() == kind.key_bytes() {
            Ok(Self { kind, bytes: bytes.into() })
        } else {
            Err(KerberosError::Malformed("a key has the wrong length"))
        }
    }

    pub(super) const fn kind(&self) -> EncryptionType {
        self.kind
    }

    pub(super) fn reveal(&self) -> &[u8] {
        self.bytes.reveal()
    }

    /// Derives the key for one usage and purpose: with `DK` of RFC 3961, section 5.1, for the SHA-1 types, and
    /// otherwise with `KDF-HMAC-SHA2` of RFC 8009, section 3.
    fn derive(&self, usage: u32, purpose: Purpose) -> Vec<u8> {
        let [a, b, c, d] = usage.to_be_bytes();
        let constant = [a, b, c, d, purpose as u8];
        if self.kind.has_sha1() {
            let mut derived = Vec::new();
            let mut block = n_fold(constant).to_be_bytes();
            while derived.len() < self.kind.key_bytes() {
                block = encrypt_block(self.reveal(), block);
                derived.extend_from_slice(&block);
            }
            return derived;
        }
        let len = match purpose {
            Purpose::Encryption => self.kind.key_bytes(),
            Purpose::Integrity | Purpose::Checksum => self.kind.mac_bytes(),
        };
        let bits = (len as u32 * 8).to_be_bytes();
        let mut derived = self.kind.hmac(self.reveal(), &[&[0, 0, 0, 1], &constant, &[0], &bits]);
        derived.truncate(len);
        derived
    }

    /// The keyed checksum of the concatenated parts, for a key usage number.
    pub(super) fn checksum(&self, usage: u32, parts: &[&[u8]]) -> Vec<u8> {
        let mut sum = self.kind.hmac(&self.derive(usage, Purpose::Checksum), parts);
        sum.truncate(self.kind.mac_bytes());
        sum
    }

    /// Verifies a checksum in constant time.
    pub(super) fn has_checksum(&self, usage: u32, parts: &[&[u8]], sum: &[u8]) -> bool {
        self.checksum(usage, parts).ct_eq(sum).into()
    }

    fn integrity(&self, usage: u32, plain: &[u8], ciphertext: &[u8]) -> Vec<u8> {
        let key = self.derive(usage, Purpose::Integrity);
        let mut sum = if self.kind.has_sha1() {
            self.kind.hmac(&key, &[plain])
        } else {
            self.kind.hmac(&key, &[&[0; BLOCK], ciphertext])
        };
        sum.truncate(self.kind.mac_bytes());
        sum
    }

    /// Encrypts `text` and appends an HMAC. `confounder` must be random, so that equal plaintexts
    /// yield different ciphertexts.
    pub(super) fn encrypt(&self, usage: u32, confounder: [u8; BLOCK], text: &[u8]) -> Vec<u8> {
        let plain = [&confounder[..], text].concat();
        let mut ciphertext = plain.clone();
        let key = self.derive(usage, Purpose::Encryption);
        aes_cts(&key, &mut ciphertext, Direction::Encrypt);
        let sum = self.integrity(usage, &plain, &ciphertext);
        ciphertext.extend_from_slice(&sum);
        ciphertext
    }

    /// Decrypts a ciphertext and verifies its HMAC.
    ///
    /// # Errors
    /// [`KerberosError::WrongKey`] if the ciphertext was modified or made with another key.
    pub(super) fn decrypt(&self, usage: u32, ciphertext: &[u8]) -> Result<Vec<u8>, KerberosError> {
        let len = ciphertext.len().saturating_sub(self.kind.mac_bytes());
        let (ciphertext, sum) = ciphertext.split_at_checked(len).ok_or(KerberosError::WrongKey)?;
        // A valid ciphertext holds the confounder block and at least one more byte.
        if ciphertext.len() <= BLOCK {
            return Err(KerberosError::Malformed("an encrypted part is truncated"));
        }
        let mut plain = ciphertext.to_vec();
        let key = self.derive(usage, Purpose::Encryption);
        aes_cts(&key, &mut plain, Direction::Decrypt);
        let is_valid: bool = self.integrity(usage, &plain, ciphertext).ct_eq(sum).into();
        if is_valid { Ok(plain.split_off(BLOCK)) } else { Err(KerberosError::WrongKey) }
    }
}

#[derive(Debug, Clone, Copy)]
enum Direction {
    Encrypt,
    Decrypt,
}

/// Applies AES-CBC with ciphertext stealing in place. `text` must be longer than one block.
fn aes_cts(key: &[u8], text: &mut [u8], direction: Direction) {
    fn run<C>(key: &[u8], text: &mut [u8], direction: Direction) -> Result<(), cts::Error>
    where
        C: KeyInit + BlockCipherEncrypt + BlockCipherDecrypt,
    {
        let cipher = C::new_from_slice(key).map_err(|_| cts::Error)?;
        let mode = CbcCs3::inner_iv_init(cipher, &Array::default());
        match direction {
            Direction::Encrypt => mode.encrypt(text),
            Direction::Decrypt => mode.decrypt(text),
        }
    }
    let done = match key.len() {
        32 => run::<Aes256>(key, text, direction),
        _ => run::<Aes128>(key, text, direction),
    };
    debug_assert!(done.is_ok(), "a key must have 16 or 32 bytes, and a text more than one block");
}

/// Encrypts a single block with plain AES, which equals CBC with a zero IV.
fn encrypt_block(key: &[u8], block: [u8; BLOCK]) -> [u8; BLOCK] {
    fn run<C: KeyInit + BlockCipherEncrypt>(key: &[u8], block: &mut [u8; BLOCK]) {
        if let (Ok(cipher), Ok(block)) = (C::new_from_slice(key), (&mut block[..]).try_into()) {
            cipher.encrypt_block(block);
        }
    }
    let mut block = block;
    match key.len() {
        32 => run::<Aes256>(key, &mut block),
        _ => run::<Aes128>(key, &mut block),
    }
    block
}

/// The 128-fold of RFC 3961, section 5.1: repeats the input, rotated right by 13 more bits each
/// time, until it fills whole blocks, and adds the blocks with end-around carry.
fn n_fold(text: [u8; 5]) -> u128 {
    const BITS: usize = 40;
    let text = text.iter().fold(0u64, |all, byte| all << 8 | u64::from(*byte));
    // Indexes into the concatenated copies: 16 copies of 40 bits fill 5 blocks of 128 bits.
    let bit = |at: usize| {
        let place = (at + BITS * 16 - 13 * (at / BITS)) % BITS;
        u128::from(text >> (BITS - 1 - place) & 1)
    };
    (0..5).fold(0u128, |sum, block| {
        let block = (0..128).fold(0, |all, index| all << 1 | bit(block * 128 + index));
        let (sum, overflows) = sum.overflowing_add(block);
        sum + u128::from(overflows)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        let digits: Vec<_> = hex.bytes().filter(|digit| *digit != b' ').collect();
        let pair = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
        digits.chunks(2).map(pair).collect()
    }

    /// Uses the test vectors in the appendix of RFC 8009.
    #[test]
    fn key_derivation_matches_rfc_8009() {
        let key = Key::new(19, &bytes("3705D96080C17728A0E800EAB6E0D23C")).unwrap();
        for (purpose, want) in [
            (Purpose::Checksum, "B31A018A48F54776F403E9A396325DC3"),
            (Purpose::Encryption, "9B197DD1E8C5609D6E67C3E37C62C72E"),
            (Purpose::Integrity, "9FDA0E56AB2D85E1569A688696C26A6C"),
        ] {
            assert_eq!(key.derive(2, purpose), bytes(want), "{purpose:?}");
        }
    }

    #[test]
    fn decryption_requires_the_same_key_and_usage() {
        for kind in EncryptionType::ALL {
            let key = Key::new(kind.number(), &vec![7; kind.key_bytes()]).unwrap();
            let other = Key::new(kind.number(), &vec![8; kind.key_bytes()]).unwrap();
            for len in [1, 15, 16, 17, 31, 32, 33, 500] {
                let text: Vec<u8> = (0..len).map(|byte| byte as u8).collect();
                let ciphertext = key.encrypt(3, [9; BLOCK], &text);
                assert_eq!(key.decrypt(3, &ciphertext).unwrap(), text, "{kind:?} {len}");
                assert!(
                    other.decrypt(3, &ciphertext).is_err() && key.decrypt(4, &ciphertext).is_err()
                );
                for at in [0, ciphertext.len() / 2, ciphertext.len() - 1] {
                    let mut changed = ciphertext.clone();
                    changed[at] ^= 1;
                    assert!(key.decrypt(3, &changed).is_err(), "{kind:?} {len} {at}");
                }
                assert!(
                    (0..ciphertext.len()).all(|len| key.decrypt(3, &ciphertext[..len]).is_err())
                );
            }
            let sum = key.checksum(5, &[b"a", b"b"]);
            assert!(key.has_checksum(5, &[b"ab"], &sum) && !key.has_checksum(6, &[b"ab"], &sum));
        }
    }
}
