//! A minimal DER reader and writer for key stores, certificate names and GSS-API tokens.

pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_ID: u8 = 0x06;
pub(crate) const INTEGER: u8 = 0x02;
/// The constructed context-specific tag `[0]`.
pub(crate) const CONTEXT_0: u8 = 0xa0;
/// The constructed context-specific tag `[1]`.
pub(crate) const CONTEXT_1: u8 = 0xa1;

/// Encodes a value as tag, length and content.
pub(crate) fn value(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut out = vec![tag];
    match u8::try_from(content.len()) {
        Ok(short) if short < 0x80 => out.push(short),
        _ => {
            let len = content.len().to_be_bytes();
            let digits = len.iter().skip_while(|byte| **byte == 0);
            out.push(0x80 | digits.clone().count() as u8);
            out.extend(digits);
        }
    }
    out.extend_from_slice(content);
    out
}

/// Reads the first value of `input`, and returns its content and the remaining input. Returns
/// `None` if the value is truncated or has another tag.
pub(crate) fn read(tag: u8, input: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&found, rest) = input.split_first()?;
    if found != tag {
        return None;
    }
    let (&first, mut rest) = rest.split_first()?;
    let mut len = usize::from(first);
    if first >= 0x80 {
        let (digits, after) = rest.split_at_checked(usize::from(first & 0x7f))?;
        if digits.is_empty() || digits.len() > 4 {
            return None;
        }
        len = digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit));
        rest = after;
    }
    rest.split_at_checked(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_and_truncated_ones_are_rejected() {
        for len in [0, 1, 127, 128, 255, 256, 70_000] {
            let content = vec![7; len];
            let mut written = value(OCTET_STRING, &content);
            assert_eq!(read(SEQUENCE, &written), None);
            assert_eq!(read(OCTET_STRING, &written[..written.len() - 1]), None, "{len}");
            written.push(9);
            assert_eq!(read(OCTET_STRING, &written), Some((&content[..], &[9][..])), "{len}");
        }
    }
}
