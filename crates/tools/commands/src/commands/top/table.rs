//! A table that can be sorted and fitted to a width.

use std::cmp::Ordering;

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::client::text::escape;

/// The width down to which a text column shrinks before columns are dropped.
const TEXT_WIDTH_MIN: usize = 16;
/// The most columns of text that a cell keeps.
const CELL_WIDTH_MAX: usize = 1000;
const GAP: &str = "  ";

#[derive(Debug, Clone)]
pub(super) struct Cell {
    /// Safe for a terminal.
    text: String,
    key: Key,
}

/// A cell's sort key.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Key {
    Text,
    Number(f64),
    Missing,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) headings: Vec<String>,
    pub(super) rows: Vec<Vec<Cell>>,
}

impl Cell {
    /// Escapes `text`, which a client may have chosen.
    pub(super) fn text(text: Option<&str>) -> Self {
        match text.filter(|text| !text.is_empty()) {
            Some(text) => Self { text: clip(&escape(text), CELL_WIDTH_MAX), key: Key::Text },
            None => Self::missing("-"),
        }
    }

    pub(super) fn number(value: Option<f64>, show: impl Fn(f64) -> String) -> Self {
        match value {
            Some(value) => Self { text: show(value), key: Key::Number(value) },
            None => Self::missing("-"),
        }
    }

    /// A sum that lacks some of its terms if `is_partial`: a lower bound, or `?` if that bound is 0.
    pub(super) fn sum(value: Option<f64>, is_partial: bool, show: impl Fn(f64) -> String) -> Self {
        if !is_partial {
            return Self::number(value, show);
        }
        if value.is_some_and(|bound| bound <= 0.0) {
            return Self::missing("?");
        }
        Self::number(value, |value| format!(">={}", show(value)))
    }

    fn missing(text: &str) -> Self {
        Self { text: text.to_owned(), key: Key::Missing }
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }
}

impl Table {
    /// Sorts text ascending and numbers descending, or the reverse. Missing values always come last.
    pub(super) fn sort(&mut self, column: usize, is_reversed: bool) {
        self.rows.sort_by(|a, b| {
            let (Some(a), Some(b)) = (a.get(column), b.get(column)) else { return Ordering::Equal };
            let order = match (a.key, b.key) {
                (Key::Missing, _) | (_, Key::Missing) => {
                    return (a.key == Key::Missing).cmp(&(b.key == Key::Missing));
                }
                (Key::Number(a), Key::Number(b)) => b.total_cmp(&a),
                _ => a.text.cmp(&b.text),
            };
            if is_reversed { order.reverse() } else { order }
        });
    }

    /// Formats the headings and then each row. To fit `width`, it shortens text and drops columns from the
    /// right; it never shortens a number.
    pub(super) fn lines(&self, width: usize) -> Vec<String> {
        let widths = self.widths(width);
        let is_numeric: Vec<_> = (0..widths.len()).map(|at| self.is_numeric(at)).collect();
        let line = |cells: &mut dyn Iterator<Item = &str>| {
            let cells = cells.zip(&widths).zip(&is_numeric).map(|((text, width), is_numeric)| {
                let text = clip(text, *width);
                let padding = " ".repeat(width.saturating_sub(text.width()));
                if *is_numeric { padding + &text } else { text + &padding }
            });
            cells.collect::<Vec<_>>().join(GAP).trim_end().to_owned()
        };
        let rows = self.rows.iter().map(|row| line(&mut row.iter().map(Cell::as_str)));
        std::iter::once(line(&mut self.headings.iter().map(String::as_str))).chain(rows).collect()
    }

    fn column(&self, at: usize) -> impl Iterator<Item = &Cell> {
        self.rows.iter().filter_map(move |row| row.get(at))
    }

    fn is_numeric(&self, at: usize) -> bool {
        self.column(at).any(|cell| matches!(cell.key, Key::Number(_)))
    }

    /// The widths of the columns that fit.
    fn widths(&self, width: usize) -> Vec<usize> {
        let (mut columns, mut used) = (Vec::new(), 0);
        for (at, heading) in self.headings.iter().enumerate() {
            let cells = self.column(at).map(|cell| cell.text.width());
            let full = cells.max().unwrap_or(0).max(heading.width());
            let least = if self.is_numeric(at) { full } else { full.min(TEXT_WIDTH_MIN) };
            let needed = least + if at == 0 { 0 } else { GAP.len() };
            if at > 0 && used + needed > width {
                break;
            }
            used += needed;
            columns.push((least, full));
        }
        // Names come first, so give the spare width to the columns from the left.
        let mut spare = width.saturating_sub(used);
        let grow = |(least, full): (usize, usize)| {
            let extra = spare.min(full - least);
            spare -= extra;
            least + extra
        };
        columns.into_iter().map(grow).collect()
    }
}

/// Shortens text to `width` terminal columns, ending it with `…` if anything was removed.
pub(super) fn clip(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut used = 0;
    let fits = |letter: &char| {
        // U+FE0F widens the preceding character.
        used += if *letter == '\u{fe0f}' { 1 } else { letter.width().unwrap_or(0) };
        used < width
    };
    text.chars().take_while(fits).chain((width > 0).then_some('…')).collect()
}
