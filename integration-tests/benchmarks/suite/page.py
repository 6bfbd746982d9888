"""Renders results as the generated parts of docs/PERFORMANCE.md and docs/reference/benchmarks.md."""

from dataclasses import replace
from statistics import median

from benchmarks.suite import BenchmarkError
from benchmarks.suite.results import (CPU, KINDS, LATENCY, MARGIN, RESOURCES, SUSTAINED, THROUGHPUT, Figure, Results, Section, number,
                                      ratio_text)

BEGIN = "<!-- BEGIN GENERATED: integration-tests/benchmarks/report.py rewrites everything up to the end marker. -->"
END = "<!-- END GENERATED -->"
CHART = "performance.svg"
# A figure is marked if other programs used more cores than this in most rounds of one broker.
NOISY_CORES = 0.3
# The figures of the summary by section, as the start of the workload's name and the metric.
HEADLINES = {
    "one-node": [("Single records", "CPU µs/record"), ("5,000 records/s", "p99 ms"), ("Produce, acks=all", "CPU s/GB"),
                 ("Produce, acks=all", "MB/s"), ("Consume, acks=all", "CPU s/GB"), ("Produce, lz4", "CPU s/GB"),
                 ("Produce, TLS", "CPU s/GB"), ("Highest rate", "records/s")],
    "three-nodes": [("Single records", "CPU µs/record"), ("Produce, 1 MB", "CPU s/GB"), ("Produce, 16 KiB", "CPU s/GB"),
                    ("One record per request", "CPU µs/record"), ("Highest rate", "records/s"), ("Memory", "RSS MiB"),
                    ("Failover", "longest gap ms")],
    "conditions": [("Java clients", "CPU µs/record"), ("Produce, 20 ms", "MB/s")],
    "sustained": [("Sustained load", "CPU µs/record")],
    "footprint": [("Startup", "ms"), ("Idle, empty", "RSS MiB")],
    "coordinators": [("Commit every 100 records", "transactions/s")],
    "bystanders": [("The broker compresses", "bystander p99 ms"), ("Eight members", "bystander p99 ms")],
}


def table(head: list[str], rows: list[list[str]], text_columns: int = 2) -> str:
    rule = ["---"] * text_columns + ["---:"] * (len(head) - text_columns)
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, rule, *rows))


def spread(values: list[float]) -> str:
    return f"{number(median(values))} ({number(min(values))}–{number(max(values))})" if values else "n/a"


def is_noisy(figure: Figure) -> bool:
    return any(median(noise) > NOISY_CORES for noise in figure.noise.values() if noise)


def metric(figure: Figure) -> str:
    return figure.metric + (" ↑" if figure.category == THROUGHPUT else "")


def environment(results: Results) -> str:
    noise = [value for section in results.sections.values() for figure in section.figures
             for values in figure.noise.values() for value in values]
    facts = {**results.hardware, **results.versions, "Rounds": str(results.rounds)}
    if noise:
        facts["Noise"] = f"median {median(noise):.2f} cores, maximum {max(noise):.2f}"
    return table(["Item", "Value"], [list(fact) for fact in facts.items()])


def cells(figure: Figure) -> list[str]:
    ratio = figure.objection or ("tie" if figure.is_tie() else ratio_text(figure.ratio())) + " †" * is_noisy(figure)
    to_floor = ratio_text(figure.floor_ratio()) if figure.floor else ""
    return [metric(figure), *(spread(figure.values[kind]) for kind in KINDS), ratio, to_floor]


def figures_table(labels: list[str], rows: list[list[str]]) -> str:
    """Each row has the labels, and then the `cells` of a figure. The floor's column is omitted if it is empty."""
    head = [*labels, "Metric", "Ottla", "Kafka", "Ottla / Kafka"] + ["Ottla / floor"] * any(row[-1] for row in rows)
    return table(head, [row[:len(head)] for row in rows], len(labels) + 1)


def section_blocks(section: Section, shown: list[Figure]) -> list[str]:
    """The section without the figures that the summary has `shown`."""
    blocks = [f"### {section.title}"]
    if section.warm_up_seconds:
        blocks.append(f"Kafka warmed up for {section.warm_up_seconds:.0f} s.")
    if section.errors:
        blocks.append("**This section is incomplete:** a workload failed.")
    rows, previous = [], ""
    for figure in (figure for figure in section.figures if figure not in shown):
        rows.append([figure.workload if figure.workload != previous else "", *cells(figure)])
        previous = figure.workload
    if rows:
        blocks.append(figures_table(["Workload"], rows))
    growths = [[scaling.name, f"factor in {scaling.metric}", *(ratio_text(section.growth(scaling, kind)) for kind in KINDS)]
               for scaling in section.scalings if section.growth(scaling, "ottla")]
    return [*blocks, table(["Change", "Metric", "Ottla", "Kafka"], growths)] if growths else blocks


def case(section: Section, figure: Figure, verdict: str) -> str:
    return f"- {section.title}: {figure.workload}, {metric(figure)}: ratio {ratio_text(figure.ratio())}, {verdict}."


def not_ahead(results: Results) -> list[str]:
    cases = [case(section, figure, shortfall)
             for section in results.sections.values() for figure in section.figures if (shortfall := figure.shortfall())]
    rule = (f"Ottla counts as ahead if its median is better by at least {MARGIN - 1:.0%} and the two ranges do not overlap. "
            f"A fixed rate of which both brokers deliver at least {SUSTAINED:.0%} is a tie, and is not listed.")
    return ["### Where Ottla is not ahead", rule, "\n".join(cases) or "Ottla is ahead or tied in every figure that has a ratio."]


def headlines(results: Results) -> Results:
    """Keeps the HEADLINES, and Ottla's worst ratio in each category."""
    rated = [figure for section in results.sections.values() for figure in section.figures if figure.ratio() and not figure.is_tie()]
    worst = [(min if category == THROUGHPUT else max)(own, key=lambda figure: figure.ratio() or 0)
             for category in (CPU, THROUGHPUT, LATENCY, RESOURCES) if (own := [one for one in rated if one.category == category])]

    def is_kept(name: str, figure: Figure) -> bool:
        return figure in worst or any(figure.workload.startswith(start) and figure.metric == unit for start, unit in HEADLINES[name])

    return replace(results, sections={name: replace(section, figures=[one for one in section.figures if is_kept(name, one)])
                                      for name, section in results.sections.items()})


def legend(results: Results) -> str:
    return ("**These figures come from a smoke test and are not measurements.** " * results.smoke +
            f"Ottla at commit {results.versions['Commit']} beside Apache Kafka {results.versions['Apache Kafka']}. Each cell shows the "
            "median and the range of the rounds. A ratio divides the medians. Lower is better, except for metrics "
            f"marked ↑. A † marks a figure with a median noise above {NOISY_CORES} cores.")


def summary(results: Results) -> str:
    rows = [["" if index else section.title + " (incomplete)" * bool(section.errors), figure.workload, *cells(figure)]
            for section in headlines(results).sections.values() for index, figure in enumerate(section.figures)]
    return "\n\n".join([legend(results), figures_table(["Section", "Workload"], rows), f"![The ratios of the table]({CHART})"])


def reference(results: Results) -> str:
    blocks, shown = [legend(results), "### Hardware and versions", environment(results)], headlines(results).sections
    for name, section in results.sections.items():
        blocks += section_blocks(section, shown[name].figures)
    return "\n\n".join([*blocks, *not_ahead(results)])


def rewrite(page: str, generated: str) -> str:
    before, begin, rest = page.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not begin or not end:
        raise BenchmarkError(f"failed to find the generated part of the page; restore the lines {BEGIN} and {END}")
    return f"{before}{BEGIN}\n\n{generated}\n\n{END}{after}"
