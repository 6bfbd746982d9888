//! The released bytes of the private tagged fields.

const EXAMPLES: &str = include_str!("../../../../integration-tests/interfaces/tagged-fields.hex");

/// Returns the tag and the bytes of the example with this name.
///
/// # Panics
/// The example is missing or malformed.
#[must_use]
#[allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]
pub fn released_field(name: &str) -> (u32, Vec<u8>) {
    let Some(line) = EXAMPLES.lines().find(|line| line.split(' ').next() == Some(name)) else {
        panic!("tagged-fields.hex has no example {name}; add one");
    };
    let mut words = line.split(' ').skip(1);
    let tag = words.next().unwrap().parse().unwrap();
    let digits = words.next().unwrap_or_default().as_bytes();
    let byte = |pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
    (tag, digits.chunks(2).map(byte).collect())
}
