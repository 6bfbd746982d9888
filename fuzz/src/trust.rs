//! The certificate verifier and the key store parsers.

#[path = "../../crates/security/tests/trust_inputs/mod.rs"]
mod inputs;

pub(crate) use inputs::seeds;

/// `mode, bytes`: a key or trust store, a certificate, or the extensions of a signed chain.
pub fn trust(data: &[u8]) {
    inputs::run(data);
}
