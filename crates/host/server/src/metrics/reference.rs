//! Generates `docs/reference/metrics.md` from the declarations.

use std::collections::BTreeSet;
use std::fmt::Write;

use ottla_broker::observability::metrics::Metrics;

use crate::metrics::declared::{Declaration, Metric, SECTIONS, Section};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/metrics.md");
const RELEASED: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../integration-tests/interfaces/metrics.txt");

const INTRODUCTION: &str = "\
# Metrics

Generated from `crates/host/server/src/metrics/declared.rs` and `crates/core/broker/src/observability/metrics.rs` by `make docs`; do not edit.

What a node reports for [monitoring](../MONITORING.md). Names follow Kafka's JMX exporter where Kafka has the metric.
";

/// Returns each section with its metrics. The first one also lists the broker's counters.
fn sections() -> Vec<(&'static Section, Vec<Declaration>)> {
    let mut sections: Vec<_> =
        SECTIONS.iter().map(|section| (section, section.metrics.to_vec())).collect();
    let counters = Metrics::default().declared_counters().into_iter();
    sections[0].1.extend(counters.map(|counter| Metric::from(counter).declaration()));
    sections
}

fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (section, metrics) in sections() {
        writeln!(page, "\n## {}\n", section.title).unwrap();
        for line in section.introduction {
            writeln!(page, "{}", line.strip_prefix(' ').unwrap_or(line)).unwrap();
        }
        if !section.introduction.is_empty() {
            page.push('\n');
        }
        page.push_str("| Metric | Type | Labels | Meaning |\n| --- | --- | --- | --- |\n");
        page.extend(metrics.into_iter().map(row));
    }
    page
}

fn row(Declaration { name, kind, labels, help }: Declaration) -> String {
    let mut names = vec![format!("`{name}`")];
    names.extend(kind.suffixes().iter().map(|suffix| format!("`{name}{suffix}`")));
    let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
    format!("| {} | {} | {} | {help} |\n", names.join(", "), kind.name(), labels.join(", "))
}

#[test]
fn the_reference_page_matches_the_declarations() {
    let generated = markdown();
    ottla_testkit::bless::assert_page(PAGE, &generated);
}

#[test]
fn the_reference_page_names_every_released_metric() {
    let (page, released) = (markdown(), std::fs::read_to_string(RELEASED).unwrap());
    for name in released.lines().filter(|line| !line.starts_with(['#', '\t'])) {
        assert!(page.contains(&format!("\n| `{name}`")), "{name} has no row");
    }
}

#[test]
fn declarations_are_unique_and_valid() {
    let mut names = BTreeSet::new();
    for Declaration { name, labels, help, .. } in
        sections().into_iter().flat_map(|(_, metrics)| metrics)
    {
        assert!(names.insert(name), "{name} is declared twice");
        assert!(!name.starts_with("kafka_client_"), "{name} has the prefix of pushed metrics");
        for word in labels.iter().chain([&name]) {
            assert_eq!(
                super::telemetry::sanitize_name(word),
                *word,
                "{name} has an invalid name or label"
            );
        }
        assert!(!help.contains(['\\', '\n', '|']), "the help text of {name} needs escaping");
    }
}
