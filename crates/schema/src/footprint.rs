//! Estimates from a schema's text how much memory it takes to parse. The libraries have no limit of their own,
//! and they copy a namespace into every name within it.

use crate::json_size::{starts_item, structure};

/// The limit on the estimated memory of one schema with its references, and of all cached schemas.
pub(crate) const MEMORY_BYTES_MAX: usize = 64 << 20;
/// The copies of the text: the registry's response, the source and the strings of the syntax trees.
const TEXT_COPIES: usize = 8;
/// The memory of an element in the syntax trees.
const SYNTAX_BYTES: usize = 400;
/// The memory of an element in the parsed schema, without its name.
const ELEMENT_BYTES: usize = 128;
/// The most words in a Protobuf name: the package and the nested messages.
const NAME_PARTS_MAX: usize = 52;

/// Each named type also holds a copy of the types that are nested in its `fields` array.
pub(crate) fn avro(text: &str) -> usize {
    let (element, mut copies) = (ELEMENT_BYTES + longest_words(text, 1), 1_usize);
    let costs = structure(text.as_bytes()).map(|byte| {
        copies = (copies + usize::from(byte == b'[')).saturating_sub(usize::from(byte == b']'));
        match starts_item(byte) {
            true => copies.saturating_mul(element).saturating_add(SYNTAX_BYTES),
            false => TEXT_COPIES + copies,
        }
    });
    costs.fold(0, usize::saturating_add)
}

pub(crate) fn protobuf(text: &str) -> usize {
    let element = 2 * (SYNTAX_BYTES + ELEMENT_BYTES + longest_words(text, NAME_PARTS_MAX));
    let costs = text.bytes().map(|byte| match byte {
        b';' | b'{' => element,
        b',' | b'.' | b':' => SYNTAX_BYTES,
        _ => TEXT_COPIES,
    });
    costs.fold(0, usize::saturating_add)
}

/// The total length of the `count` longest words that could be names.
fn longest_words(text: &str, count: usize) -> usize {
    let mut longest = Vec::new();
    for word in text.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '.' | '\\')) {
        longest.insert(longest.partition_point(|other| *other >= word.len()), word.len());
        longest.truncate(count);
    }
    longest.iter().sum()
}
