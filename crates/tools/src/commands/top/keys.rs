//! Decodes the bytes that a terminal sends for keys.

const ESCAPE: u8 = 0x1b;
/// The longest escape sequence that is kept; a longer one is no known key.
const SEQUENCE_BYTES_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Key {
    Letter(char),
    /// Ctrl-C, which raw mode delivers as a byte instead of a signal.
    Interrupt,
    Up,
    Down,
    Left,
    Right,
    PageUp,
    PageDown,
    Home,
    End,
}

/// Keeps an escape sequence that is split across reads.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    /// The bytes after an escape, while its sequence is incomplete.
    sequence: Option<Vec<u8>>,
}

impl Decoder {
    pub(super) fn push(&mut self, byte: u8) -> Option<Key> {
        match (self.sequence.take(), byte) {
            (_, 3) => return Some(Key::Interrupt),
            (_, ESCAPE) => self.sequence = Some(Vec::new()),
            (Some(sequence), b'[' | b'O') if sequence.is_empty() => {
                self.sequence = Some(vec![byte])
            }
            (Some(mut sequence), b' '..=b'?') if !sequence.is_empty() => {
                sequence.extend((sequence.len() < SEQUENCE_BYTES_MAX).then_some(byte));
                self.sequence = Some(sequence);
            }
            (Some(sequence), _) if !sequence.is_empty() => {
                return special(sequence.get(1..).unwrap_or_default(), byte);
            }
            (_, b'\t') => return Some(Key::Right),
            _ => return byte.is_ascii().then_some(Key::Letter(byte.into())),
        }
        None
    }
}

fn special(parameters: &[u8], last: u8) -> Option<Key> {
    Some(match (parameters, last) {
        (_, b'A') => Key::Up,
        (_, b'B') => Key::Down,
        (_, b'C') => Key::Right,
        (_, b'D' | b'Z') => Key::Left,
        (_, b'H') | (b"1" | b"7", b'~') => Key::Home,
        (_, b'F') | (b"4" | b"8", b'~') => Key::End,
        (b"5", b'~') => Key::PageUp,
        (b"6", b'~') => Key::PageDown,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_keys_and_unknown_ones_leave_no_letters() {
        let mut decoder = Decoder::default();
        let bytes = b"\x1b[A\x1bOB\x1b[6~\x1b[15~\x1b[1;5q\x1bq\xc3\xa4\x1b[\x03";
        let keys: Vec<_> = bytes.iter().filter_map(|byte| decoder.push(*byte)).collect();
        assert_eq!(keys, [Key::Up, Key::Down, Key::PageDown, Key::Letter('q'), Key::Interrupt]);
    }
}
