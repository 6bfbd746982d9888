//! Maps the bytes that a terminal sends to the keys of `ottla top`.
//!
//! `terminput` is crossterm's parser without its reader, which spins when the terminal is gone.

use terminput::{Event, KeyCode, KeyEvent, KeyModifiers};

const CTRL_C: u8 = 0x03;
const ESCAPE: u8 = 0x1b;
/// The longest escape sequence that is kept; a longer one is no known key.
const SEQUENCE_BYTES_MAX: usize = 32;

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
    pending: Vec<u8>,
}

impl Decoder {
    pub(super) fn push(&mut self, byte: u8) -> Option<Key> {
        if matches!(byte, CTRL_C | ESCAPE) {
            self.pending.clear();
        }
        self.pending.push(byte);
        let event = Event::parse_from(&self.pending);
        let is_incomplete = byte == ESCAPE || (byte.is_ascii() && matches!(event, Ok(None)));
        if !is_incomplete || self.pending.len() == SEQUENCE_BYTES_MAX {
            self.pending.clear();
        }
        let Ok(Some(Event::Key(event))) = event else { return None };
        key_of(event)
    }
}

fn key_of(event: KeyEvent) -> Option<Key> {
    let has_ctrl = event.modifiers.contains(KeyModifiers::CTRL);
    Some(match event.code {
        KeyCode::Char('c') if has_ctrl => Key::Interrupt,
        KeyCode::Char(letter) if !has_ctrl => Key::Letter(letter),
        KeyCode::Tab if event.modifiers.contains(KeyModifiers::SHIFT) => Key::Left,
        KeyCode::Tab | KeyCode::Right => Key::Right,
        KeyCode::Left => Key::Left,
        KeyCode::Up => Key::Up,
        KeyCode::Down => Key::Down,
        KeyCode::PageUp => Key::PageUp,
        KeyCode::PageDown => Key::PageDown,
        KeyCode::Home => Key::Home,
        KeyCode::End => Key::End,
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

    #[test]
    fn tab_switches_views_and_a_control_character_is_no_letter() {
        let mut decoder = Decoder::default();
        let bytes = b"\t\x1b[Z\n\x11\xe4G\x1b[7~\x1b[1;5F";
        let keys: Vec<_> = bytes.iter().filter_map(|byte| decoder.push(*byte)).collect();
        assert_eq!(keys, [Key::Right, Key::Left, Key::Letter('G'), Key::Home, Key::End]);
    }
}
