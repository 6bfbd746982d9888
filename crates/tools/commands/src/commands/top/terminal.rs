//! Raw mode and the alternate screen, restored on every exit.

use std::io::{self, IsTerminal, Write};

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

use super::screen::{Line, Size, Style};
use crate::failure::{Outcome, failed, output_error};

/// Switches to the alternate screen, hides the cursor and turns line wrapping off.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l";
/// The size of a terminal that reports none, such as a serial line.
const DEFAULT_SIZE: Size = Size { width: 80, height: 24 };

/// Dropping it restores the terminal.
pub(super) struct Terminal {
    /// The previous mode of standard input; `None` if that is no terminal, so that there are no keys.
    saved: Option<Termios>,
}

impl Terminal {
    pub(super) fn enter() -> Outcome<Self> {
        let error = |error| failed(format_args!("failed to set up the terminal: {error}"));
        let stdin = io::stdin();
        let saved = stdin.is_terminal().then(|| tcgetattr(&stdin)).transpose().map_err(error)?;
        if let Some(mut raw) = saved.clone() {
            raw.make_raw();
            tcsetattr(&stdin, OptionalActions::Now, &raw).map_err(error)?;
        }
        // The CLI's panic hook exits without unwinding.
        let (usual, mode) = (std::panic::take_hook(), saved.clone());
        std::panic::set_hook(Box::new(move |panic| {
            restore(mode.as_ref());
            usual(panic);
        }));
        let terminal = Self { saved };
        write(ENTER).map(|()| terminal)
    }

    pub(super) fn has_keys(&self) -> bool {
        self.saved.is_some()
    }

    pub(super) fn size(&self) -> Size {
        match tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => {
                Size { width: size.ws_col.into(), height: size.ws_row.into() }
            }
            _ => DEFAULT_SIZE,
        }
    }

    /// Replaces the screen's lines in one write. It sends no line feed, so the screen never scrolls.
    pub(super) fn draw(&self, lines: &[Line]) -> Outcome {
        let mut frame = String::new();
        for (row, Line { text, style }) in (1..).zip(lines) {
            let attribute = match style {
                Style::Plain => 0,
                Style::Bold => 1,
                Style::Inverse => 7,
            };
            frame.push_str(&format!("\x1b[{row};1H\x1b[2K\x1b[{attribute}m{text}\x1b[0m"));
        }
        write(&frame)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore(self.saved.as_ref());
    }
}

/// Ignores failures, which mean that the terminal is gone.
fn restore(mode: Option<&Termios>) {
    let _ = write(LEAVE);
    if let Some(mode) = mode {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, mode);
    }
}

fn write(text: &str) -> Outcome {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()).map_err(|e| output_error(&e))
}
