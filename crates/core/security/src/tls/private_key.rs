//! Turns the private key of a key store into a `rustls` signing key.

use std::sync::Arc;

use p256::pkcs8::EncodePrivateKey;
use p521::ecdsa::signature::Signer as _;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer};
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

use super::certificate::parse;
use super::rejection;
use super::signature::{KeyType, PSS_KEY_SHA256, PSS_KEY_SHA384, PSS_KEY_SHA512, PublicKey};
use crate::der;

/// The sizes of RSA keys with which `ring` signs.
const RSA_BITS: [usize; 3] = [2048, 3072, 4096];
const MISMATCH: &str = "the certificate does not match the private key";

/// Loads a private key and checks that `certificate` holds its public key.
pub(super) fn load(
    key: &PrivateKeyDer<'_>,
    certificate: &[u8],
) -> Result<Arc<dyn SigningKey>, String> {
    let certificate = parse(certificate).ok_or("the certificate is not valid X.509")?;
    let described = |problem: String| rejection::message(&rejection::of(&certificate, &problem));
    let public = PublicKey::of(&certificate).map_err(described)?;
    let Some(signing) = signing_key(key, &public) else {
        return Err(match public.rsa_bits() {
            Some(bits) if !RSA_BITS.contains(&bits) => described(format!(
                "has an RSA key of {bits} bits, which is not supported in a key store: use 2048, \
                 3072 or 4096 bits"
            )),
            Some(_) => format!("{MISMATCH}, or the key is corrupt or has an exponent below 65537"),
            None => format!("{MISMATCH}, or the key is corrupt"),
        });
    };
    let message = b"key pair check";
    let signer = signing.choose_scheme(&public.schemes()).ok_or_else(|| {
        described("has an RSASSA-PSS key whose minimum salt length TLS does not allow".to_owned())
    })?;
    let signature = signer.sign(message).map_err(|error| error.to_string())?;
    if !public.verifies_handshake(signer.scheme(), message, &signature) {
        return Err(MISMATCH.to_owned());
    }
    Ok(signing)
}

/// Whether a key is an RSASSA-PSS key, with which `rustls` cannot sign a TLS 1.2 handshake.
pub(super) fn needs_tls13(key: &dyn SigningKey) -> bool {
    key.choose_scheme(&[PSS_KEY_SHA256, PSS_KEY_SHA384, PSS_KEY_SHA512]).is_some()
}

fn signing_key(key: &PrivateKeyDer<'_>, public: &PublicKey<'_>) -> Option<Arc<dyn SigningKey>> {
    let bytes = key.secret_der();
    // `ring` needs the public part of an EC key, which `keytool` omits. Encoding the key again adds it.
    let complete = match public.key_type {
        KeyType::P256 => p256::SecretKey::from_der(bytes).ok()?.to_pkcs8_der().ok()?,
        KeyType::P384 => p384::SecretKey::from_der(bytes).ok()?.to_pkcs8_der().ok()?,
        KeyType::P521 => {
            return Some(Arc::new(P521(p521::SecretKey::from_der(bytes).ok()?.into())));
        }
        KeyType::Rsa => return rsa_key(key),
        KeyType::RsaPss => {
            return Some(Arc::new(PssKey { rsa: rsa_key(key)?, schemes: public.schemes() }));
        }
        KeyType::Ed25519 => {
            let key = any_supported_type(key).ok();
            return key.filter(|key| key.algorithm() == SignatureAlgorithm::ED25519);
        }
    };
    any_supported_type(&PrivatePkcs8KeyDer::from(complete.as_bytes()).into()).ok()
}

/// Unwraps PKCS#8, because `ring` does not know the identifier of RSASSA-PSS keys.
fn rsa_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    let mut pkcs1 = key.secret_der();
    if matches!(key, PrivateKeyDer::Pkcs8(_)) {
        let (fields, _) = der::read(der::SEQUENCE, pkcs1)?;
        let (_version, fields) = der::read(der::INTEGER, fields)?;
        let (_algorithm, fields) = der::read(der::SEQUENCE, fields)?;
        (pkcs1, _) = der::read(der::OCTET_STRING, fields)?;
    }
    any_supported_type(&PrivatePkcs1KeyDer::from(pkcs1).into()).ok()
}

/// The key's `Debug` omits the secret.
#[derive(Debug, Clone)]
struct P521(p521::ecdsa::SigningKey);

impl SigningKey for P521 {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521 {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::DerSignature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

/// An RSASSA-PSS key makes the same PSS signatures as an RSA key, under other scheme numbers.
#[derive(Debug)]
struct PssKey {
    rsa: Arc<dyn SigningKey>,
    schemes: Vec<SignatureScheme>,
}

impl SigningKey for PssKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let scheme = *self.schemes.iter().find(|scheme| offered.contains(scheme))?;
        let equivalent = match scheme {
            PSS_KEY_SHA256 => SignatureScheme::RSA_PSS_SHA256,
            PSS_KEY_SHA384 => SignatureScheme::RSA_PSS_SHA384,
            PSS_KEY_SHA512 => SignatureScheme::RSA_PSS_SHA512,
            _ => return None,
        };
        Some(Box::new(PssSigner { rsa: self.rsa.choose_scheme(&[equivalent])?, scheme }))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

#[derive(Debug)]
struct PssSigner {
    rsa: Box<dyn Signer>,
    scheme: SignatureScheme,
}

impl Signer for PssSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.rsa.sign(message)
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
