//! The tab-separated tables that Kafka's tools print.

use super::terminal::shown;

/// Formats a table in which each cell is padded to its column's width and followed by a tab.
pub(super) fn tabs(header: &[&str], rows: &[Vec<String>]) -> String {
    let widths = header.iter().enumerate().map(|(at, name)| {
        let cells =
            rows.iter().filter_map(|row| row.get(at)).map(|cell| shown(cell).chars().count());
        cells.max().unwrap_or(0).max(name.len())
    });
    let widths: Vec<_> = widths.collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let cells = cells.zip(&widths).map(|(cell, width)| format!("{:<width$}\t", shown(cell)));
        cells.collect::<String>() + "\n"
    };
    let body = rows.iter().map(|row| line(&mut row.iter().map(String::as_str)));
    line(&mut header.iter().copied()) + &body.collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tab_follows_every_cell() {
        let rows = [vec!["12345".to_owned(), "b".to_owned()]];
        assert_eq!(tabs(&["Id", "Name"], &rows), "Id   \tName\t\n12345\tb   \t\n");
    }
}
