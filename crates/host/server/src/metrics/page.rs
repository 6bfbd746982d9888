//! Prometheus' text exposition format. Writing to a `String` cannot fail, so this module ignores those results.

use std::fmt::{Display, Write};

use ottla_broker::observability::names::shortened;

use crate::metrics::declared::{Declaration, Kind, Metric};

/// The response body of a scrape.
#[derive(Default)]
pub(super) struct Page(String);

/// Writes the samples of a metric that has `N` labels.
pub(super) struct Family<'a, const N: usize> {
    text: &'a mut String,
    declaration: Declaration,
}

/// Escaped label values in the declared order, which several families can share.
pub(super) struct Labels<const N: usize>([Option<String>; N]);

/// A metric that clients push (KIP-714). They choose its name and labels, so it has no declaration.
pub(super) struct PushedFamily {
    name: String,
    text: String,
}

impl Page {
    /// Writes a metric that has no labels.
    pub(super) fn single(&mut self, metric: Metric<0>, value: impl Display) {
        self.family(metric).sample([], value);
    }

    /// Starts a metric, which may remain without samples.
    pub(super) fn family<const N: usize>(&mut self, metric: Metric<N>) -> Family<'_, N> {
        let declaration = metric.declaration();
        write_head(&mut self.0, declaration.name, declaration.kind, declaration.help);
        Family { text: &mut self.0, declaration }
    }

    /// Writes a metric with a sample for each row that has a value.
    pub(super) fn rows<const N: usize, T, V: Display>(
        &mut self,
        metric: Metric<N>,
        rows: &[(Labels<N>, T)],
        value: impl Fn(&T) -> Option<V>,
    ) -> Family<'_, N> {
        let mut family = self.family(metric);
        for (labels, row) in rows {
            if let Some(value) = value(row) {
                family.labeled(labels, value);
            }
        }
        family
    }

    pub(super) fn pushed(&mut self, family: &PushedFamily) {
        self.0.push_str(&family.text);
    }

    pub(super) fn into_text(self) -> String {
        self.0
    }
}

impl<const N: usize> Family<'_, N> {
    pub(super) fn sample(&mut self, labels: [&str; N], value: impl Display) {
        self.labeled(&Labels::new(labels), value);
    }

    /// Writes the sample that omits every label: a total, or the remainder beyond a series limit.
    pub(super) fn unlabeled(&mut self, value: impl Display) {
        self.labeled(&Labels::partial([None; N]), value);
    }

    pub(super) fn labeled(&mut self, labels: &Labels<N>, value: impl Display) {
        self.write("", labels, value);
    }

    /// Writes a `_bucket`, `_sum` or `_count` sample of a summary or histogram.
    pub(super) fn suffixed(&mut self, suffix: &str, labels: &Labels<N>, value: impl Display) {
        let Declaration { name, kind, .. } = self.declaration;
        assert!(kind.suffixes().contains(&suffix), "the type of {name} has no {suffix} series");
        self.write(suffix, labels, value);
    }

    fn write(&mut self, suffix: &str, labels: &Labels<N>, value: impl Display) {
        self.text.push_str(self.declaration.name);
        self.text.push_str(suffix);
        let labels = self.declaration.labels.iter().zip(&labels.0);
        let present = labels.filter_map(|(label, text)| Some((*label, text.as_deref()?)));
        finish_sample(self.text, present, value);
    }
}

impl Family<'_, 1> {
    /// Writes a sample for each value of the label.
    pub(super) fn samples(
        &mut self,
        samples: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        for (label, value) in samples {
            self.sample([label.as_ref()], value);
        }
    }
}

impl<const N: usize> Labels<N> {
    pub(super) fn new(values: [&str; N]) -> Self {
        Self::partial(values.map(Some))
    }

    /// The series omits the labels whose value is `None`.
    pub(super) fn partial(values: [Option<&str>; N]) -> Self {
        Self(values.map(|value| value.map(escape)))
    }
}

impl Labels<2> {
    /// Appends a label without escaping the others again.
    pub(super) fn and(&self, value: &str) -> Labels<3> {
        let [first, second] = self.0.clone();
        Labels([first, second, Some(escape(value))])
    }
}

impl PushedFamily {
    /// `name` gets a prefix that no declared metric has.
    pub(super) fn new(name: &str, kind: Kind) -> Self {
        let (name, mut text) = (format!("kafka_client_{name}"), String::new());
        write_head(&mut text, &name, kind, "Metric pushed by clients (KIP-714).");
        Self { name, text }
    }

    pub(super) fn sample(&mut self, labels: &[(String, &str)], value: impl Display) {
        self.text.push_str(&self.name);
        let escaped = labels.iter().map(|(label, text)| (label.as_str(), escape(text)));
        finish_sample(&mut self.text, escaped, value);
    }
}

fn write_head(text: &mut String, name: &str, kind: Kind, help: &str) {
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {}", kind.name());
}

/// Writes what follows a sample's name. The label values are already escaped.
fn finish_sample<'a>(
    text: &mut String,
    labels: impl Iterator<Item = (&'a str, impl AsRef<str>)>,
    value: impl Display,
) {
    let mut has_labels = false;
    for (label, escaped) in labels {
        text.push_str(if has_labels { "\"," } else { "{" });
        text.push_str(label);
        text.push_str("=\"");
        text.push_str(escaped.as_ref());
        has_labels = true;
    }
    text.push_str(if has_labels { "\"} " } else { " " });
    let _ = writeln!(text, "{value}");
}

/// Escapes a label value. It also shortens a long one, which thousands of series may repeat.
fn escape(text: &str) -> String {
    if text.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'\\' | b'"')) {
        return shortened(text).into_owned();
    }
    // Escape a literal `\u{` too, so that two different names never yield the same label.
    let text = text.replace("\\u{", "\\u{5c}u{").replace('\r', "\\u{d}");
    let text = ottla_client::text::escape_lines(&text);
    shortened(&text).replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::metrics::declared;

    fn samples(page: &Page) -> Vec<&str> {
        page.0.lines().filter(|line| !line.starts_with('#')).collect()
    }

    #[test]
    fn different_names_get_different_labels() {
        let names = ["a\x1b", r"a\u{1b}", r"a\u{5c}u{1b}", "a\r", r"a\r", r"a\u{d}", "a\n", r"a\n"];
        let mut page = Page::default();
        page.family(declared::GROUP_MEMBERS).samples(names.map(|name| (name, 0)));
        assert_eq!(BTreeSet::from_iter(samples(&page)).len(), names.len());
    }

    #[test]
    fn a_label_carries_no_control_character() {
        let mut page = Page::default();
        page.family(declared::GROUPS).sample(["\u{1b}[2J\r\n"], 1);
        assert_eq!(samples(&page), [r#"ottla_groups{state="\\u{1b}[2J\\u{d}\n"} 1"#]);
    }

    #[test]
    fn long_names_get_short_and_different_labels() {
        let names = ["a", "\u{1b}", "\\"].map(|letter| letter.repeat(30_000));
        let names = names.iter().flat_map(|start| [format!("{start}1"), format!("{start}2")]);
        let mut page = Page::default();
        page.family(declared::GROUP_MEMBERS).samples(names.map(|name| (name, 0)));
        assert_eq!(BTreeSet::from_iter(samples(&page)).len(), 6);
        assert!(samples(&page).iter().all(|line| line.len() < 700));
    }

    #[test]
    fn samples_are_prometheus_text() {
        let mut page = Page::default();
        page.single(declared::CPU_SECONDS, 1);
        page.family(declared::LOG_SIZE).sample(["say \"hi\"\\", "2"], 0.5);
        assert_eq!(
            page.0,
            "# HELP process_cpu_seconds_total CPU time used, in seconds.\n\
             # TYPE process_cpu_seconds_total counter\n\
             process_cpu_seconds_total 1\n\
             # HELP kafka_log_log_size Size of the log of a partition that this broker leads, in bytes.\n\
             # TYPE kafka_log_log_size gauge\n\
             kafka_log_log_size{topic=\"say \\\"hi\\\"\\\\\",partition=\"2\"} 0.5\n"
        );
    }

    #[test]
    fn a_series_omits_an_absent_label_and_keeps_an_empty_one() {
        let mut page = Page::default();
        let mut family = page.family(declared::LOG_SIZE);
        family.labeled(&Labels::partial([None, Some("")]), 1);
        family.unlabeled(2);
        assert_eq!(
            samples(&page),
            ["kafka_log_log_size{partition=\"\"} 1", "kafka_log_log_size 2"]
        );
    }
}
