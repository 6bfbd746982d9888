//! Key and trust stores: PEM, PKCS#12 and JKS.

use p12_keystore::{Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use super::certificate::issued;
use super::{jks, pem, private_key};
use crate::der;

/// The PKCS#7 content type of data that is not encrypted.
const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07, 0x01];

/// A private key and its certificate chain, leaf first.
pub(super) struct KeyPair {
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

/// The passwords of a store.
#[derive(Clone, Copy, Default)]
pub(super) struct Passwords<'a> {
    pub(super) store: Option<&'a str>,
    /// The private key's password, if it is set separately.
    pub(super) key: Option<&'a str>,
}

impl<'a> Passwords<'a> {
    fn of_key(self) -> Option<&'a str> {
        self.key.or(self.store)
    }
}

/// Reads the key pairs of a PKCS#12 or JKS file. As in Java, the first bytes determine the format.
pub(super) fn keys(file: &[u8], passwords: Passwords<'_>) -> Result<Vec<KeyPair>, String> {
    let pairs = if file.starts_with(&jks::MAGIC) {
        let store = jks::read(file, passwords.store, passwords.of_key())?;
        let pair = |(key, chain): (Vec<u8>, Vec<Vec<u8>>)| KeyPair {
            key: PrivatePkcs8KeyDer::from(key).into(),
            chain: chain.into_iter().map(CertificateDer::from).collect(),
        };
        store.keys.into_iter().map(pair).collect()
    } else {
        let archive = pkcs12(file, passwords.store)?;
        if passwords.of_key() != passwords.store {
            return Err("ssl.key.password differs from ssl.keystore.password, which protects the \
                        keys of this PKCS#12 file: remove ssl.key.password"
                .to_owned());
        }
        let certificates = all_certificates(&archive);
        let pair = |bag: &PrivateKeyBag| {
            let own = entry_certificate(&archive, bag)?;
            Some(KeyPair { key: bag_key(bag), chain: chain(own, &certificates) })
        };
        archive.keys.iter().filter_map(pair).collect::<Vec<_>>()
    };
    if pairs.is_empty() {
        return Err("the store contains no private key with a certificate".to_owned());
    }
    Ok(pairs)
}

/// The certificates that a PKCS#12 or JKS trust store trusts. As in Java, these are the trusted
/// certificate entries and the first certificate of each key entry, but not the rest of its chain.
pub(super) fn trusted(
    file: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut all: Vec<CertificateDer<'static>> = Vec::new();
    if file.starts_with(&jks::MAGIC) {
        all.extend(jks::read(file, password, None)?.trusted.into_iter().map(CertificateDer::from));
    } else {
        let archive = pkcs12(file, password)?;
        let marked = archive.certs.iter().filter(|bag| bag.trusted);
        all.extend(marked.map(|bag| CertificateDer::from(bag.cert.as_der().to_vec())));
        all.extend(archive.keys.iter().filter_map(|bag| entry_certificate(&archive, bag)));
        if all.is_empty() && archive.keys.is_empty() {
            // `openssl pkcs12 -export -nokeys` marks nothing, and Java reads such a file as empty.
            all = all_certificates(&archive);
        }
    }
    if all.is_empty() {
        return Err("the store contains no trusted certificate".to_owned());
    }
    Ok(all)
}

fn all_certificates(archive: &Pkcs12Archive) -> Vec<CertificateDer<'static>> {
    archive.certs.iter().map(|bag| bag.cert.as_der().to_vec().into()).collect()
}

fn bag_key(bag: &PrivateKeyBag) -> PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into()
}

/// The certificate of a key entry: the one with the key's id, or else the one with its public key.
fn entry_certificate(
    archive: &Pkcs12Archive,
    key: &PrivateKeyBag,
) -> Option<CertificateDer<'static>> {
    let id = key.local_key_id.as_ref().map(AsRef::as_ref);
    let same_id =
        archive.certs.iter().filter(|bag| id.is_some() && bag.local_key_id.as_deref() == id);
    match same_id.min_by_key(|bag| bag.friendly_name != key.friendly_name) {
        Some(bag) => Some(bag.cert.as_der().to_vec().into()),
        None => of_key(&bag_key(key), &all_certificates(archive)),
    }
}

/// Reads a private key and its certificate chain from PEM. Both may be in the same text.
pub(super) fn pem_keys(key: &str, chain: &str, password: Option<&str>) -> Result<KeyPair, String> {
    let key = pem::blocks(key)?.into_iter().find(|block| block.label.ends_with("PRIVATE KEY"));
    let key = key.ok_or("no private key found (BEGIN PRIVATE KEY)")?;
    if key.is_encrypted {
        return Err(
            "the private key uses legacy encryption: convert it to PKCS#8 with `openssl pkcs8 \
             -topk8`"
                .to_owned(),
        );
    }
    let key: PrivateKeyDer<'static> = match key.label.as_str() {
        "PRIVATE KEY" => PrivatePkcs8KeyDer::from(key.content).into(),
        "RSA PRIVATE KEY" => PrivatePkcs1KeyDer::from(key.content).into(),
        "EC PRIVATE KEY" => PrivateSec1KeyDer::from(key.content).into(),
        "ENCRYPTED PRIVATE KEY" => {
            let password = password.ok_or("the private key is encrypted: set ssl.key.password")?;
            PrivatePkcs8KeyDer::from(decrypt(&key.content, password)?).into()
        }
        label => return Err(format!("unsupported key type {label}")),
    };
    let chain = pem_certificates(chain)?;
    // Put the leaf certificate first: some tools write the root first.
    let chain = match of_key(&key, &chain) {
        Some(own) if chain.first() != Some(&own) => self::chain(own, &chain),
        _ => chain,
    };
    Ok(KeyPair { key, chain })
}

/// The certificates of a PEM text.
pub(super) fn pem_certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let blocks = pem::blocks(text)?.into_iter();
    let certificates = blocks.filter(|block| block.label == "CERTIFICATE");
    let certificates: Vec<_> = certificates.map(|block| block.content.into()).collect();
    if certificates.is_empty() {
        return Err("no certificate found (BEGIN CERTIFICATE)".to_owned());
    }
    Ok(certificates)
}

fn pkcs12(file: &[u8], password: Option<&str>) -> Result<Pkcs12Archive, String> {
    if file.first() != Some(&der::SEQUENCE) {
        let is_pem = file.windows(b"-----BEGIN".len()).any(|part| part == b"-----BEGIN");
        return Err(if is_pem {
            "the file is PEM: set the store type to PEM and remove the store password".to_owned()
        } else {
            "the file is neither a PKCS#12 nor a JKS key store".to_owned()
        });
    }
    let Some(password) = password else {
        let readable = unencrypted_part(file).ok_or("failed to parse the file as PKCS#12")?;
        let archive = Pkcs12Archive::from_pkcs12(&readable, "").ok();
        return archive.filter(|archive| !archive.certs.is_empty()).ok_or_else(|| {
            "the store password is not set: set ssl.truststore.password, which may be empty"
                .to_owned()
        });
    };
    Pkcs12Archive::from_pkcs12(file, password).map_err(|error| match error {
        p12_keystore::error::Error::MacError(_) => "the store password is wrong".to_owned(),
        error => format!("failed to parse the file as PKCS#12: {error}"),
    })
}

/// A PKCS#12 file without its encrypted parts and its MAC, which is what Java reads without a password.
fn unencrypted_part(file: &[u8]) -> Option<Vec<u8>> {
    let (fields, _) = der::read(der::SEQUENCE, file)?;
    let (_version, fields) = der::read(der::INTEGER, fields)?;
    let (content, _mac) = der::read(der::SEQUENCE, fields)?;
    let (_type, mut parts) = der::read(der::OBJECT_ID, content)?;
    for tag in [der::CONTEXT_0, der::OCTET_STRING, der::SEQUENCE] {
        (parts, _) = der::read(tag, parts)?;
    }
    let mut kept = Vec::new();
    while !parts.is_empty() {
        let (part, rest) = der::read(der::SEQUENCE, parts)?;
        if der::read(der::OBJECT_ID, part)?.0 == DATA {
            kept.extend(der::value(der::SEQUENCE, part));
        }
        parts = rest;
    }
    Some(pkcs12_of(&kept))
}

/// A PKCS#12 file of the given parts, without a MAC.
fn pkcs12_of(parts: &[u8]) -> Vec<u8> {
    der::value(der::SEQUENCE, &[der::value(der::INTEGER, &[3]), data(parts)].concat())
}

fn data(content: &[u8]) -> Vec<u8> {
    typed(DATA, &der::value(der::OCTET_STRING, &der::value(der::SEQUENCE, content)))
}

fn typed(id: &[u8], content: &[u8]) -> Vec<u8> {
    let id = der::value(der::OBJECT_ID, id);
    der::value(der::SEQUENCE, &[id, der::value(der::CONTEXT_0, content)].concat())
}

/// Decrypts a PKCS#8 key by wrapping it in a PKCS#12 store, whose key bags have the same format.
fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>, String> {
    const SHROUDED_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x0c, 0x0a, 0x01, 0x02];
    let store = pkcs12_of(&data(&typed(SHROUDED_KEY, encrypted)));
    let archive = Pkcs12Archive::from_pkcs12(&store, password);
    let key = archive.ok().and_then(|archive| Some(archive.keys.first()?.key.as_der().to_vec()));
    key.ok_or_else(|| {
        "failed to decrypt the private key: ssl.key.password is wrong, or the encryption is \
         neither PBES2 nor PBE-SHA1-3DES"
            .to_owned()
    })
}

/// The certificate that belongs to a key.
fn of_key(
    key: &PrivateKeyDer<'_>,
    certificates: &[CertificateDer<'static>],
) -> Option<CertificateDer<'static>> {
    certificates.iter().find(|one| private_key::load(key, one).is_ok()).cloned()
}

/// Builds the chain of a certificate from the issuers in `all`, up to the root or the first missing
/// issuer.
fn chain(
    own: CertificateDer<'static>,
    all: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![own];
    while let Some(last) = chain.last()
        && let Some(above) = all.iter().find(|one| !chain.contains(one) && issued(one, last))
    {
        chain.push(above.clone());
    }
    chain
}
