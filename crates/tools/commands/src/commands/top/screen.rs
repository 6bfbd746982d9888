//! The selected view, and its layout for a terminal size. Nothing here does I/O.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::keys::Key;
use super::snapshot::Snapshot;
use super::table::clip;
use super::views::{self, Listing, View};
use crate::client::text::escape;

/// The most topics, groups and clients in a printout.
const PRINTED_ROWS_MAX: usize = 5;
/// Below this height, the traffic and the footer give way to the contents.
const FULL_HEIGHT_MIN: usize = 6;

const HELP: &str = "\
1 to 6, Tab, Left, Right   Switch the view
Up, Down, k, j             Scroll by a line
PgUp, PgDn, Home, End      Scroll by a page, or to either end
s                          Sort by the next column
r                          Reverse the order
i                          Show or hide inter-broker connections
p, Space                   Pause or resume
?, h                       Show or hide this help
q, Ctrl-C                  Quit

-     no value, or not measured yet
>=N   at least N: a node or a partition did not report
?     unknown for the same reason";

#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) width: usize,
    pub(super) height: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Style {
    #[default]
    Plain,
    Bold,
    Inverse,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Line {
    pub(super) text: String,
    pub(super) style: Style,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tab {
    Overview,
    List(View),
    Health,
}

/// The tabs of the keys 1 to 6.
const TABS: [Tab; 6] = [
    Tab::Overview,
    Tab::List(View::Nodes),
    Tab::List(View::Topics),
    Tab::List(View::Groups),
    Tab::List(View::Clients),
    Tab::Health,
];

#[derive(Debug)]
pub(super) struct Screen {
    snapshot: Snapshot,
    /// The newest sample that arrived during a pause.
    held: Option<Snapshot>,
    /// Why the sample is old, if it is.
    pub(super) staleness: Option<String>,
    /// The index into `TABS`.
    tab: usize,
    /// The number of rows scrolled off the top.
    scroll: usize,
    /// The sort column; `None` for the node's order.
    sort: Option<usize>,
    is_reversed: bool,
    is_paused: bool,
    shows_help: bool,
    shows_inter_broker: bool,
}

impl Line {
    fn new(text: impl Into<String>, style: Style) -> Self {
        Self { text: text.into(), style }
    }

    fn plain(text: impl Into<String>) -> Self {
        Self::new(text, Style::Plain)
    }
}

impl Screen {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        Self {
            snapshot,
            held: None,
            staleness: None,
            tab: 0,
            scroll: 0,
            sort: None,
            is_reversed: false,
            is_paused: false,
            shows_help: false,
            shows_inter_broker: false,
        }
    }

    pub(super) fn update(&mut self, snapshot: Snapshot) {
        if self.is_paused { self.held = Some(snapshot) } else { self.snapshot = snapshot }
    }

    pub(super) fn press(&mut self, key: Key, size: Size) {
        let page = size.height.saturating_sub(FULL_HEIGHT_MIN).max(1);
        match key {
            Key::Letter(digit @ '1'..='6') => self.select(digit as usize - '1' as usize),
            Key::Right => self.select(self.tab + 1),
            Key::Left => self.select(self.tab + TABS.len() - 1),
            Key::Up | Key::Letter('k') => self.scroll = self.scroll.saturating_sub(1),
            Key::Down | Key::Letter('j') => self.scroll = self.scroll.saturating_add(1),
            Key::PageUp => self.scroll = self.scroll.saturating_sub(page),
            Key::PageDown => self.scroll = self.scroll.saturating_add(page),
            Key::Home | Key::Letter('g') => self.scroll = 0,
            Key::End | Key::Letter('G') => self.scroll = usize::MAX,
            Key::Letter('s') => {
                if let Tab::List(view) = self.current_tab() {
                    let next = self.sort.map_or(0, |column| column + 1);
                    self.sort = (next < view.headings().0.len()).then_some(next);
                    self.scroll = 0;
                }
            }
            Key::Letter('r') => self.is_reversed = !self.is_reversed,
            Key::Letter('i') => self.shows_inter_broker = !self.shows_inter_broker,
            Key::Letter('p' | ' ') => {
                self.is_paused = !self.is_paused;
                if let Some(snapshot) = self.held.take() {
                    self.snapshot = snapshot;
                }
            }
            Key::Letter('?' | 'h') => (self.shows_help, self.scroll) = (!self.shows_help, 0),
            Key::Letter(_) | Key::Interrupt => {}
        }
    }

    /// Returns exactly `size.height` lines, none wider than `size.width`. Clamps the scroll position.
    pub(super) fn render(&mut self, size: Size) -> Vec<Line> {
        let is_full = size.height >= FULL_HEIGHT_MIN;
        let [totals, traffic] = views::totals(&self.snapshot);
        let mut lines = Vec::new();
        lines.extend(self.staleness.as_ref().map(|why| Line::new(escape(why), Style::Inverse)));
        lines.extend(self.is_paused.then(|| Line::new("Paused: p resumes", Style::Inverse)));
        lines.push(Line::new(totals, Style::Bold));
        lines.extend(is_full.then(|| Line::plain(traffic)));
        let end = size.height.saturating_sub(is_full.into());
        let body = Size { height: end.saturating_sub(lines.len()), ..size };
        let issues = views::issues(&self.snapshot);
        lines.extend(if self.shows_help {
            self.scrolled(HELP.lines().map(str::to_owned).collect(), body)
        } else {
            match self.current_tab() {
                Tab::Overview => overview(&self.snapshot, issues.clone(), body),
                Tab::List(view) => self.list(view, body),
                Tab::Health if issues.is_empty() => vec![Line::plain("No health issues.")],
                Tab::Health => {
                    let wrapped = issues.iter().flat_map(|issue| wrap(issue, size.width)).collect();
                    self.scrolled(wrapped, body)
                }
            }
        });
        lines.resize(end, Line::default());
        lines.extend(is_full.then(|| self.footer(issues.len(), size.width)));
        lines.iter_mut().for_each(|line| line.text = clip(&line.text, size.width));
        lines
    }

    fn current_tab(&self) -> Tab {
        TABS.get(self.tab).copied().unwrap_or(Tab::Overview)
    }

    fn select(&mut self, tab: usize) {
        self.tab = tab % TABS.len();
        (self.scroll, self.sort, self.is_reversed, self.shows_help) = (0, None, false, false);
    }

    /// The part of `rows` at the scroll position.
    fn scrolled(&mut self, rows: Vec<String>, size: Size) -> Vec<Line> {
        self.scroll = self.scroll.min(rows.len().saturating_sub(size.height));
        rows.into_iter().skip(self.scroll).take(size.height).map(Line::plain).collect()
    }

    /// A title with the visible range, the headings, and the rows at the scroll position.
    fn list(&mut self, view: View, size: Size) -> Vec<Line> {
        let Listing { mut table, remark } = view.full(&self.snapshot, self.shows_inter_broker);
        match self.sort {
            Some(column) => table.sort(column, self.is_reversed),
            None if self.is_reversed => table.rows.reverse(),
            None => {}
        }
        let mut all = table.lines(size.width).into_iter();
        let headings = Line::new(all.next().unwrap_or_default(), Style::Bold);
        let rows =
            self.scrolled(all.collect(), Size { height: size.height.saturating_sub(2), ..size });
        let mut title = view.title().to_owned();
        if !rows.is_empty() {
            let (first, last) = (self.scroll + 1, self.scroll + rows.len());
            title.push_str(&format!(" {first}-{last} of {}", table.rows.len()));
        }
        title
            .extend(self.sort.and_then(|at| table.headings.get(at)).map(|by| format!(", by {by}")));
        title.extend(self.is_reversed.then_some(", reversed"));
        title.extend(remark.map(|remark| format!(" ({remark})")));
        [Line::plain(title), headings].into_iter().chain(rows).collect()
    }

    fn footer(&self, issue_count: usize, width: usize) -> Line {
        let label = |(at, tab): (usize, &Tab)| {
            let title = match tab {
                Tab::Overview => "Overview".to_owned(),
                Tab::List(view) => view.title().to_owned(),
                Tab::Health if issue_count > 0 => format!("Health({issue_count})"),
                Tab::Health => "Health".to_owned(),
            };
            let label = format!("{} {title}", at + 1);
            if at == self.tab { format!("[{label}]") } else { label }
        };
        let tabs: Vec<_> = TABS.iter().enumerate().map(label).collect();
        let mut text = format!("q quit ? help {}", tabs.join(" "));
        text.push_str(&" ".repeat(width.saturating_sub(text.width())));
        Line::new(text, Style::Inverse)
    }
}

/// The overview as plain text, for a pipe or `--once`.
pub(super) fn printout(snapshot: &Snapshot) -> String {
    let mut lines = vec![views::totals(snapshot).join(" "), String::new()];
    lines.extend(views::issues(snapshot));
    for view in View::ALL {
        let Listing { mut table, remark } = view.summary(snapshot);
        if view != View::Nodes {
            table.rows.truncate(PRINTED_ROWS_MAX);
        }
        if !table.rows.is_empty() {
            lines.push(String::new());
            lines.extend(table.lines(usize::MAX));
        }
        lines.extend(remark.map(|remark| format!("{}: {remark}", view.title())));
    }
    lines.join("\n") + "\n"
}

/// The health issues and a summary of each list. Every section gets an equal share of the lines.
fn overview(snapshot: &Snapshot, issues: Vec<String>, size: Size) -> Vec<Line> {
    let issues = issues.into_iter().map(Line::plain).collect();
    let mut sections: Vec<(Tab, Vec<Line>)> = vec![(Tab::Health, issues)];
    for view in View::ALL {
        let table = view.summary(snapshot).table;
        if !table.rows.is_empty() {
            let styles = std::iter::once(Style::Bold).chain(std::iter::repeat(Style::Plain));
            let lines = table.lines(size.width).into_iter().zip(styles);
            sections.push((Tab::List(view), lines.map(|(t, style)| Line::new(t, style)).collect()));
        }
    }
    sections.retain(|(_, lines)| !lines.is_empty());
    // Separate the sections if each still gets a heading and two more lines.
    let has_gaps = size.height >= sections.len() * 4;
    let budget = size.height - if has_gaps { sections.len() } else { 0 };
    let needs: Vec<_> = sections.iter().map(|(_, lines)| lines.len()).collect();
    let mut all = Vec::new();
    for ((tab, mut lines), share) in sections.into_iter().zip(shares(&needs, budget)) {
        if lines.len() > share && share > 0 {
            let (heading_count, noun) = match tab {
                Tab::List(view) => (1, view.title().to_lowercase()),
                _ => (0, "health issues".to_owned()),
            };
            let hidden = lines.len() - (share - 1).max(heading_count);
            let key = TABS.iter().position(|other| *other == tab).unwrap_or(0) + 1;
            lines.truncate(share - 1);
            lines.push(Line::plain(format!("… {hidden} more {noun}: press {key}")));
        }
        all.extend(has_gaps.then(Line::default));
        all.extend(lines.into_iter().take(share));
    }
    all
}

/// Deals out `budget` one at a time to those that need more.
fn shares(needs: &[usize], mut budget: usize) -> Vec<usize> {
    let mut shares = vec![0; needs.len()];
    for _ in 0..needs.iter().copied().max().unwrap_or(0) {
        for (share, need) in shares.iter_mut().zip(needs) {
            if budget > 0 && *share < *need {
                (*share, budget) = (*share + 1, budget - 1);
            }
        }
    }
    shares
}

/// Breaks text into lines of at most `width` columns, after a space where possible.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let (mut lines, mut line) = (Vec::new(), String::new());
    for letter in text.chars() {
        if !line.is_empty() && line.width() + letter.width().unwrap_or(0) > width {
            let rest = line.split_off(line.rfind(' ').map_or(line.len(), |space| space + 1));
            lines.push(std::mem::replace(&mut line, rest));
        }
        line.push(letter);
    }
    lines.push(line);
    lines
}

#[cfg(test)]
mod tests {
    use ottla_console::api::Page;
    use serde_json::{Value, json};

    use super::*;

    const STANDARD: Size = Size { width: 80, height: 24 };
    const HOSTILE: &str =
        "a\u{1b}[2J\r\n\u{9b}\u{202e}漢字漢字漢字漢字漢字漢字漢字漢字漢字漢字漢字";

    /// Forty nodes, of which the last is silent, and long lists.
    fn snapshot() -> Snapshot {
        let page = |rows: Vec<Value>| Ok(Page { total: rows.len(), from: 0, rows });
        let node = |id| json!({"id": id, "state": "up", "version": "1", "leads": id, "cpu": 0.5});
        let mut nodes: Vec<_> = (1..40).map(node).collect();
        nodes.push(json!({"id": 40, "state": "silent", "rack": HOSTILE}));
        let topic = |n| json!({"name": format!("topic-{n:03}"), "records_in": n, "bytes": 2048});
        let client = |name| json!({"client_id": name, "received": 1, "error": HOSTILE});
        Snapshot {
            overview: json!({
                "cluster": "c", "brokers": 40, "topics": 100, "groups": 5, "nodes": nodes,
                "traffic": {"bytes_in": 2048.0, "records_in": 9.6, "bytes_out": null},
                "marks": [{"sentence": HOSTILE.repeat(5)}, {"grave": true, "sentence": "disk full"}],
                "busiest": [topic(1)],
            }),
            topics: page((0..100).map(topic).collect()),
            groups: page(vec![
                json!({"id": "partial", "state": "Stable", "lag": 7, "unknown": 2}),
                json!({"id": "unknown", "state": "Stable", "lag": 0, "unknown": 1}),
                json!({"id": "absent", "state": "Stable"}),
                json!({"id": "idle", "state": "Stable", "lag": 0, "unknown": 0}),
                json!({"id": HOSTILE, "lag": 1}),
            ]),
            connections: page(Vec::new()),
            unrated_nodes: Vec::new(),
            clients: page(["2", "broker-3-fetcher-0", "41", HOSTILE].map(client).to_vec()),
        }
    }

    /// Presses keys, and returns the lines with single spaces between their words.
    fn after(screen: &mut Screen, keys: &str) -> Vec<String> {
        keys.chars().for_each(|letter| screen.press(Key::Letter(letter), STANDARD));
        let words = |line: &Line| line.text.split_whitespace().collect::<Vec<_>>().join(" ");
        screen.render(STANDARD).iter().map(words).collect()
    }

    fn has(lines: &[String], start: &str) -> bool {
        lines.iter().any(|line| line.starts_with(start))
    }

    #[test]
    fn every_view_fits_every_size_without_control_characters() {
        let mut screen = Screen::new(snapshot());
        for key in "123456?pG".chars() {
            screen.press(Key::Letter(key), STANDARD);
            for (width, height) in [(0, 0), (1, 1), (2, 7), (20, 5), (40, 10), (80, 24), (300, 90)]
            {
                let lines = screen.render(Size { width, height });
                assert_eq!(lines.len(), height, "{key} at {width}x{height}");
                for Line { text, .. } in lines {
                    assert!(text.width() <= width, "{key} at {width}x{height}: {text}");
                    assert_eq!(escape(&text), text);
                }
            }
        }
    }

    #[test]
    fn the_overview_keeps_the_totals_and_every_section_at_80_by_24() {
        let lines = after(&mut Screen::new(snapshot()), "");
        assert_eq!(lines[0], "Cluster c: 39 of 40 brokers up, 100 topics, >=5 groups.");
        assert_eq!(lines[1], "In >=2 KiB/s, >=10 records/s; out -");
        for start in
            ["X disk full", "40 silent - - - -", "… 38 more nodes", "TOPIC", "GROUP", "CLI"]
        {
            assert!(has(&lines, start), "{start}: {lines:#?}");
        }
        assert!(lines[23].starts_with("q quit") && lines[23].ends_with("Health(3)"), "{lines:#?}");
    }

    #[test]
    fn partial_and_missing_lag_is_marked() {
        let lines = after(&mut Screen::new(snapshot()), "4");
        for start in ["partial Stable >=7", "unknown Stable ?", "absent Stable -", "idle Stable 0"]
        {
            assert!(has(&lines, start), "{start}: {lines:#?}");
        }
        let text = printout(&snapshot());
        assert!(text.contains("\nunknown ") && !text.contains("idle"), "{text}");
        assert!(!text.contains(['\u{1b}', '\r', '\u{9b}']), "{text}");
    }

    #[test]
    fn missing_groups_are_marked_and_an_issue_names_its_node_and_one_remedy() {
        let issue = json!({"sentence": "Disk full. Free space", "remedy": "Free space", "node": 2});
        let overview = json!({"groups": 5, "unavailable_coordinators": 3, "marks": [issue]});
        let sample = Snapshot { overview, ..snapshot() };
        let missing = "Groups may be missing: 3 coordinator partition(s) are unavailable";
        let want = ["! node 2: Disk full. Free space".to_owned(), format!("? {missing}")];
        assert_eq!(views::issues(&sample), want);
        assert!(views::totals(&sample)[0].ends_with(">=5 groups."));
        assert_eq!(View::Groups.full(&sample, false).remark.as_deref(), Some(missing));
    }

    #[test]
    fn a_cordon_is_shown_but_does_not_hide_a_failure() {
        let nodes = json!([{"id": 1, "state": "up"}, {"id": 2, "state": "down"}]);
        let overview = json!({"nodes": nodes, "cordoned_brokers": [1, 2]});
        let lines = after(&mut Screen::new(Snapshot { overview, ..snapshot() }), "2");
        assert!(has(&lines, "1 cordoned") && has(&lines, "2 down"), "{lines:#?}");
    }

    #[test]
    fn keys_sort_scroll_pause_and_reveal_brokers() {
        let mut screen = Screen::new(snapshot());
        let lines = after(&mut screen, "3ss");
        assert_eq!(lines[2], "Topics 1-19 of 100, by RECORDS/S");
        assert!(lines[4].starts_with("topic-099"), "{lines:#?}");
        assert_eq!(after(&mut screen, "G")[2], "Topics 82-100 of 100, by RECORDS/S");
        assert!(after(&mut screen, "kr")[4].starts_with("topic-081"));
        assert_eq!(
            after(&mut screen, "5")[2],
            "Clients 1-2 of 2 (2 inter-broker connection(s) hidden)"
        );
        assert!(has(&after(&mut screen, "i"), "2 (broker)"));
        after(&mut screen, "p");
        screen.update(Snapshot { clients: Err("denied".to_owned()), ..snapshot() });
        assert!(has(&after(&mut screen, ""), "2 (broker)"));
        assert_eq!(after(&mut screen, "p")[2], "Clients (unavailable: denied)");
    }
}
