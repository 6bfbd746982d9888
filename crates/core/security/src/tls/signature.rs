//! Public keys and signature verification. `ring` verifies what it supports, and the RustCrypto crates
//! add P-521, ECDSA with SHA-512, and RSASSA-PSS with any salt length.

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use ring::signature::{self as ring_signature, UnparsedPublicKey, VerificationAlgorithm};
use rsa::pkcs1::DecodeRsaPublicKey;
use rustls::SignatureScheme;
use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_parser::prelude::{AlgorithmIdentifier, FromDer, X509Certificate};
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;

use super::certificate::dotted;
use super::rejection::printable;

/// `rsa_pss_pss_sha256` of RFC 8446, for keys of type RSASSA-PSS. `rustls` has no names for these three.
pub(super) const PSS_KEY_SHA256: SignatureScheme = SignatureScheme::Unknown(0x0809);
pub(super) const PSS_KEY_SHA384: SignatureScheme = SignatureScheme::Unknown(0x080a);
pub(super) const PSS_KEY_SHA512: SignatureScheme = SignatureScheme::Unknown(0x080b);

const RSA_BITS_MIN: usize = 2048;
/// The largest RSA key size that `ring` verifies.
const RSA_BITS_MAX: usize = 8192;
const RSASSA_PSS: &str = "1.2.840.113549.1.1.10";
const MGF1: &str = "1.2.840.113549.1.1.8";

/// The handshake signature schemes in order of preference, with the key that TLS 1.3 requires for each.
const SCHEMES: [(SignatureScheme, Algorithm, KeyType); 13] = {
    use {Algorithm as A, Hash::*, KeyType as K, SignatureScheme as S};
    [
        (S::ECDSA_NISTP384_SHA384, A::Ecdsa(Sha384), K::P384),
        (S::ECDSA_NISTP256_SHA256, A::Ecdsa(Sha256), K::P256),
        (S::ECDSA_NISTP521_SHA512, A::Ecdsa(Sha512), K::P521),
        (S::ED25519, A::Ed25519, K::Ed25519),
        (S::RSA_PSS_SHA512, A::Pss(Sha512, 64), K::Rsa),
        (S::RSA_PSS_SHA384, A::Pss(Sha384, 48), K::Rsa),
        (S::RSA_PSS_SHA256, A::Pss(Sha256, 32), K::Rsa),
        (PSS_KEY_SHA512, A::Pss(Sha512, 64), K::RsaPss),
        (PSS_KEY_SHA384, A::Pss(Sha384, 48), K::RsaPss),
        (PSS_KEY_SHA256, A::Pss(Sha256, 32), K::RsaPss),
        (S::RSA_PKCS1_SHA512, A::Pkcs1(Sha512), K::Rsa),
        (S::RSA_PKCS1_SHA384, A::Pkcs1(Sha384), K::Rsa),
        (S::RSA_PKCS1_SHA256, A::Pkcs1(Sha256), K::Rsa),
    ]
};

/// The signature schemes that Ottla offers in a TLS handshake.
///
/// Ed448 comes last although it is not supported. A peer that has no other key then sends its
/// certificate and is rejected with that reason, instead of continuing without a certificate.
#[must_use]
pub fn signature_schemes() -> Vec<SignatureScheme> {
    SCHEMES.iter().map(|(scheme, ..)| *scheme).chain([SignatureScheme::ED448]).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Rsa,
    RsaPss,
    P256,
    P384,
    P521,
    Ed25519,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// A signature algorithm.
#[derive(Debug, Clone, Copy)]
pub(super) struct SignedWith(Algorithm);

#[derive(Debug, Clone, Copy)]
enum Algorithm {
    Pkcs1(Hash),
    /// RSASSA-PSS, with the salt length in bytes.
    Pss(Hash, usize),
    Ecdsa(Hash),
    Ed25519,
}

/// A public key of a supported type and size.
pub(super) struct PublicKey<'a> {
    pub(super) key_type: KeyType,
    bytes: &'a [u8],
    /// The hash and the minimum salt length to which an RSASSA-PSS key is restricted (RFC 4055, 3.3).
    restriction: Option<(Hash, usize)>,
}

impl SignedWith {
    /// The algorithm of a certificate's signature. The error continues "certificate NAME ...".
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Result<Self, String> {
        let identifier = &certificate.signature_algorithm;
        let advice = "reissue it with SHA-256, SHA-384 or SHA-512 and an RSA, EC or Ed25519 issuer";
        let weak = |hash: &str| format!("is signed with {hash}, which is too weak: {advice}");
        let unsupported =
            |name: &str| format!("is signed with {name}, which is not supported: {advice}");
        Ok(Self(match dotted(&identifier.algorithm).as_str() {
            "1.2.840.113549.1.1.11" => Algorithm::Pkcs1(Hash::Sha256),
            "1.2.840.113549.1.1.12" => Algorithm::Pkcs1(Hash::Sha384),
            "1.2.840.113549.1.1.13" => Algorithm::Pkcs1(Hash::Sha512),
            "1.2.840.10045.4.3.2" => Algorithm::Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Algorithm::Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Algorithm::Ecdsa(Hash::Sha512),
            "1.3.101.112" => Algorithm::Ed25519,
            RSASSA_PSS => match pss_parameters(identifier) {
                Some((hash, salt)) => Algorithm::Pss(hash, salt),
                None => return Err(unsupported("RSASSA-PSS with another or a mixed hash")),
            },
            "1.2.840.113549.1.1.4" => return Err(weak("MD5")),
            "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => return Err(weak("SHA-1")),
            "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" => return Err(unsupported("SHA-224")),
            "1.2.840.10040.4.3" | "2.16.840.1.101.3.4.3.2" => return Err(unsupported("DSA")),
            "1.3.101.113" => return Err(unsupported("Ed448")),
            other => return Err(unsupported(&format!("algorithm {}", printable(other)))),
        }))
    }
}

impl<'a> PublicKey<'a> {
    /// The key of a certificate. The error continues "certificate NAME ...".
    pub(super) fn of(certificate: &'a X509Certificate<'_>) -> Result<Self, String> {
        let info = certificate.public_key();
        let bytes: &[u8] = &info.subject_public_key.data;
        let mut restriction = None;
        let key_type = match dotted(&info.algorithm.algorithm).as_str() {
            "1.2.840.113549.1.1.1" => KeyType::Rsa,
            RSASSA_PSS if info.algorithm.parameters.is_none() => KeyType::RsaPss,
            RSASSA_PSS => {
                let other_hash =
                    || unsupported_key("an RSASSA-PSS key for another or a mixed hash");
                restriction = Some(pss_parameters(&info.algorithm).ok_or_else(other_hash)?);
                KeyType::RsaPss
            }
            "1.2.840.10045.2.1" if bytes.first() != Some(&4) => {
                return Err(unsupported_key("an EC key in compressed form"));
            }
            "1.2.840.10045.2.1" => curve(&info.algorithm)?,
            "1.3.101.112" => KeyType::Ed25519,
            "1.3.101.113" => return Err(unsupported_key("an Ed448 key")),
            "1.3.101.110" => return Err(unsupported_key("an X25519 key")),
            "1.3.101.111" => return Err(unsupported_key("an X448 key")),
            "1.2.840.10040.4.1" => return Err(unsupported_key("a DSA key")),
            other => return Err(unsupported_key(&format!("a key of type {}", printable(other)))),
        };
        let key = Self { key_type, bytes, restriction };
        match key.rsa_bits() {
            Some(bits @ ..RSA_BITS_MIN) => Err(format!(
                "has an RSA key of {bits} bits, which is too weak: use at least {RSA_BITS_MIN} bits"
            )),
            Some(bits) if bits > RSA_BITS_MAX => Err(format!(
                "has an RSA key of {bits} bits, which is not supported: use at most {RSA_BITS_MAX}"
            )),
            _ => Ok(key),
        }
    }

    /// The size of the modulus of an RSA key, or 0 if it is malformed.
    pub(super) fn rsa_bits(&self) -> Option<usize> {
        matches!(self.key_type, KeyType::Rsa | KeyType::RsaPss).then(|| {
            let modulus =
                RSAPublicKey::from_der(self.bytes).map_or(&[][..], |(_, key)| key.modulus);
            let mut digits = modulus.iter().skip_while(|byte| **byte == 0);
            digits.next().map_or(0, |first| 8 - first.leading_zeros() as usize + 8 * digits.count())
        })
    }

    /// The schemes with which this key can sign a TLS 1.3 handshake.
    pub(super) fn schemes(&self) -> Vec<SignatureScheme> {
        let fitting = SCHEMES.iter().filter(|(_, algorithm, key_type)| {
            *key_type == self.key_type
                && !matches!(algorithm, Algorithm::Pkcs1(_))
                && self.permits(*algorithm)
        });
        fitting.map(|(scheme, ..)| *scheme).collect()
    }

    /// Verifies a handshake signature. TLS 1.2 also allows PKCS#1, and ECDSA with any hash.
    pub(super) fn verifies_handshake(
        &self,
        scheme: SignatureScheme,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        SCHEMES.iter().any(|(known, algorithm, key_type)| {
            *known == scheme
                && (*key_type == self.key_type || matches!(algorithm, Algorithm::Ecdsa(_)))
                && self.verifies(SignedWith(*algorithm), message, signature)
        })
    }

    pub(super) fn verifies(&self, with: SignedWith, message: &[u8], signature: &[u8]) -> bool {
        use {Algorithm as A, KeyType as K};
        let algorithm: &'static dyn VerificationAlgorithm = match (self.key_type, with.0) {
            (K::Rsa, A::Pkcs1(Hash::Sha256)) => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
            (K::Rsa, A::Pkcs1(Hash::Sha384)) => &ring_signature::RSA_PKCS1_2048_8192_SHA384,
            (K::Rsa, A::Pkcs1(Hash::Sha512)) => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
            (K::Rsa | K::RsaPss, A::Pss(hash, salt)) if self.permits(with.0) => {
                match (hash, salt) {
                    (Hash::Sha256, 32) => &ring_signature::RSA_PSS_2048_8192_SHA256,
                    (Hash::Sha384, 48) => &ring_signature::RSA_PSS_2048_8192_SHA384,
                    (Hash::Sha512, 64) => &ring_signature::RSA_PSS_2048_8192_SHA512,
                    _ => return self.verify_pss(hash, salt, message, signature).is_some(),
                }
            }
            (K::P256, A::Ecdsa(Hash::Sha256)) => &ring_signature::ECDSA_P256_SHA256_ASN1,
            (K::P256, A::Ecdsa(Hash::Sha384)) => &ring_signature::ECDSA_P256_SHA384_ASN1,
            (K::P384, A::Ecdsa(Hash::Sha256)) => &ring_signature::ECDSA_P384_SHA256_ASN1,
            (K::P384, A::Ecdsa(Hash::Sha384)) => &ring_signature::ECDSA_P384_SHA384_ASN1,
            (K::P256 | K::P384 | K::P521, A::Ecdsa(hash)) => {
                return self.verify_ecdsa(&hash.of(message), signature).is_some();
            }
            (K::Ed25519, A::Ed25519) => &ring_signature::ED25519,
            _ => return false,
        };
        UnparsedPublicKey::new(algorithm, self.bytes).verify(message, signature).is_ok()
    }

    fn permits(&self, algorithm: Algorithm) -> bool {
        self.restriction.is_none_or(|(required, salt_min)| {
            matches!(algorithm, Algorithm::Pss(hash, salt) if hash == required && salt >= salt_min)
        })
    }

    fn verify_ecdsa(&self, digest: &[u8], signature: &[u8]) -> Option<()> {
        macro_rules! on {
            ($curve:ident) => {{
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(self.bytes).ok()?;
                let signature = $curve::ecdsa::Signature::from_der(signature).ok()?;
                key.verify_prehash(digest, &signature).ok()
            }};
        }
        match self.key_type {
            KeyType::P256 => on!(p256),
            KeyType::P384 => on!(p384),
            KeyType::P521 => on!(p521),
            KeyType::Rsa | KeyType::RsaPss | KeyType::Ed25519 => None,
        }
    }

    fn verify_pss(&self, hash: Hash, salt: usize, message: &[u8], signed: &[u8]) -> Option<()> {
        use rsa::pss::{Signature, VerifyingKey};
        if salt > RSA_BITS_MAX / 8 {
            return None;
        }
        let key = rsa::PublicKey::from_pkcs1_der(self.bytes).ok()?;
        let (digest, signed) = (hash.of(message), Signature::try_from(signed).ok()?);
        let verified = match hash {
            Hash::Sha256 => VerifyingKey::<Sha256>::new_with_salt_len(key, salt)
                .verify_prehash(&digest, &signed),
            Hash::Sha384 => VerifyingKey::<Sha384>::new_with_salt_len(key, salt)
                .verify_prehash(&digest, &signed),
            Hash::Sha512 => VerifyingKey::<Sha512>::new_with_salt_len(key, salt)
                .verify_prehash(&digest, &signed),
        };
        verified.ok()
    }
}

impl Hash {
    fn of(self, message: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(message).to_vec(),
            Self::Sha384 => Sha384::digest(message).to_vec(),
            Self::Sha512 => Sha512::digest(message).to_vec(),
        }
    }
}

fn curve(identifier: &AlgorithmIdentifier<'_>) -> Result<KeyType, String> {
    let curve = identifier.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
    match curve.map(|curve| dotted(&curve)).as_deref() {
        Some("1.2.840.10045.3.1.7") => Ok(KeyType::P256),
        Some("1.3.132.0.34") => Ok(KeyType::P384),
        Some("1.3.132.0.35") => Ok(KeyType::P521),
        Some(other) => Err(unsupported_key(&format!("an EC key on curve {}", printable(other)))),
        None => Err(unsupported_key("an EC key with explicit curve parameters")),
    }
}

fn unsupported_key(key: &str) -> String {
    format!("has {key}, which is not supported: use RSA, Ed25519, or EC on P-256, P-384 or P-521")
}

/// The hash and salt length of RSASSA-PSS, if the message and the mask use the same supported hash.
fn pss_parameters(identifier: &AlgorithmIdentifier<'_>) -> Option<(Hash, usize)> {
    let parameters = RsaSsaPssParams::try_from(identifier.parameters.as_ref()?).ok()?;
    let id = dotted(&parameters.hash_algorithm()?.algorithm);
    let hash = match id.as_str() {
        "2.16.840.1.101.3.4.2.1" => Hash::Sha256,
        "2.16.840.1.101.3.4.2.2" => Hash::Sha384,
        "2.16.840.1.101.3.4.2.3" => Hash::Sha512,
        _ => return None,
    };
    let mask = parameters.mask_gen_algorithm().ok()?;
    let is_supported =
        dotted(&mask.mgf) == MGF1 && dotted(&mask.hash) == id && parameters.trailer_field() == 1;
    is_supported.then_some((hash, parameters.salt_length() as usize))
}
