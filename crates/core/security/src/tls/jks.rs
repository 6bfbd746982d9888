//! Parses JKS key stores, the default format of `keytool` before Java 9.

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};

use crate::der;

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// The entries of a JKS store.
#[derive(Default)]
pub(super) struct Jks {
    /// The PKCS#8 private keys, each with its certificate chain.
    pub(super) keys: Vec<(Vec<u8>, Vec<Vec<u8>>)>,
    /// The trusted certificates, and the first certificate of each key entry.
    pub(super) trusted: Vec<Vec<u8>>,
}

/// Parses a JKS store. As in Java, the integrity check is skipped without `password`. Private keys
/// are skipped without `key_password`.
///
/// # Errors
/// The file is corrupt, or a password is wrong.
pub(super) fn read(
    file: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Jks, String> {
    let (body, digest) =
        file.split_at_checked(file.len().saturating_sub(SHA1_OUTPUT_LEN)).ok_or(TRUNCATED)?;
    if let Some(password) = password {
        let whole = [&utf16(password)[..], b"Mighty Aphrodite", body];
        if sha1(&whole)[..] != *digest {
            return Err("the store password is wrong, or the file is corrupt".to_owned());
        }
    }
    let mut rest = Reader(body.get(MAGIC.len()..).ok_or(TRUNCATED)?);
    let version = rest.number()?;
    if !(1..=2).contains(&version) {
        return Err(format!("unsupported JKS version {version}, expected 1 or 2"));
    }
    let mut store = Jks::default();
    for _ in 0..rest.number()? {
        let kind = rest.number()?;
        // Skip the entry's alias and creation time.
        rest.text()?;
        rest.take(size_of::<u64>())?;
        match kind {
            PRIVATE_KEY_ENTRY => {
                let protected = rest.bytes()?;
                let count = rest.number()?;
                let chain = (0..count).map(|_| rest.certificate(version));
                let chain: Vec<_> = chain.collect::<Result<_, _>>()?;
                store.trusted.extend(chain.first().cloned());
                if let Some(password) = key_password {
                    store.keys.push((unprotect(protected, password)?, chain));
                }
            }
            TRUSTED_CERTIFICATE_ENTRY => store.trusted.push(rest.certificate(version)?),
            _ => return Err(format!("unknown JKS entry type {kind}")),
        }
    }
    Ok(store)
}

const PRIVATE_KEY_ENTRY: u32 = 1;
const TRUSTED_CERTIFICATE_ENTRY: u32 = 2;
const TRUNCATED: &str = "the file is truncated";

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], &'static str> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self) -> Result<u32, &'static str> {
        let bytes = self.take(size_of::<u32>())?;
        bytes.try_into().map(u32::from_be_bytes).map_err(|_| TRUNCATED)
    }

    fn text(&mut self) -> Result<&'a [u8], &'static str> {
        let bytes = self.take(size_of::<u16>())?;
        let len = bytes.try_into().map(u16::from_be_bytes).map_err(|_| TRUNCATED)?;
        self.take(usize::from(len))
    }

    fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        let len = self.number()?;
        self.take(len as usize)
    }

    fn certificate(&mut self, version: u32) -> Result<Vec<u8>, &'static str> {
        if version == 2 {
            // Skip the name of the certificate type.
            self.text()?;
        }
        self.bytes().map(<[u8]>::to_vec)
    }
}

/// Decrypts a key in Java's proprietary format (OID 1.3.6.1.4.1.42.2.17.1.1): a salt, the key XORed
/// with a SHA-1 keystream, and a checksum.
fn unprotect(protected: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let inner = der::read(der::SEQUENCE, protected);
    let inner = inner.and_then(|(inner, _)| der::read(der::SEQUENCE, inner));
    let inner = inner.and_then(|(_, after)| der::read(der::OCTET_STRING, after));
    let parts = inner.and_then(|(all, _)| {
        let (salt, rest) = all.split_at_checked(SHA1_OUTPUT_LEN)?;
        let (encrypted, check) = rest.split_at_checked(rest.len().checked_sub(SHA1_OUTPUT_LEN)?)?;
        Some((salt, encrypted, check))
    });
    let (salt, encrypted, check) = parts.ok_or("a private key in the store is corrupt")?;
    let password = utf16(password);
    let mut stream = sha1(&[&password, salt]);
    let mut key = Vec::with_capacity(encrypted.len());
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        key.extend(block.iter().zip(stream).map(|(encrypted, stream)| encrypted ^ stream));
        stream = sha1(&[&password, &stream]);
    }
    if sha1(&[&password, &key])[..] != *check {
        return Err("the password of the private key is wrong: set ssl.key.password".to_owned());
    }
    Ok(key)
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> [u8; SHA1_OUTPUT_LEN] {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    let mut out = [0; SHA1_OUTPUT_LEN];
    out.iter_mut().zip(context.finish().as_ref()).for_each(|(out, byte)| *out = *byte);
    out
}
