//! The certificate verifier and the key store parsers.

pub(crate) use ottla_fixtures::trust_inputs::seeds;

/// `mode, bytes`: a key or trust store, a certificate, or the extensions of a signed chain.
pub fn trust(data: &[u8]) {
    ottla_fixtures::trust_inputs::run(data);
}
