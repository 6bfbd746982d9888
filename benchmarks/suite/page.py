"""Renders results as the generated part of docs/PERFORMANCE.md."""

from statistics import median

from suite import BenchmarkError
from suite.results import GROWTH_MAX, KINDS, MARGIN, SUSTAINED, THROUGHPUT, Figure, Results, Section, number, ratio_text

BEGIN = "<!-- BEGIN GENERATED: benchmarks/report rewrites everything up to the end marker. -->"
END = "<!-- END GENERATED -->"
CHART = "performance.svg"
# A figure is marked if other programs used more cores than this in most rounds of one broker.
NOISY_CORES = 0.3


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


def section_blocks(section: Section) -> list[str]:
    blocks = [f"### {section.title}"]
    if section.warm_up_seconds:
        blocks.append(f"Kafka warmed up for {section.warm_up_seconds:.0f} s.")
    if section.errors:
        blocks.append("**This section is incomplete:** a workload failed.")
    rows, previous = [], ""
    for figure in section.figures:
        ratio = "tie" if figure.is_tie() else ratio_text(figure.ratio())
        rows.append([figure.workload if figure.workload != previous else "", metric(figure),
                     *(spread(figure.values[kind]) for kind in KINDS), ratio + (" †" if is_noisy(figure) else "")])
        previous = figure.workload
    if rows:
        blocks.append(table(["Workload", "Metric", "Ottla", "Kafka", "Ratio"], rows))
    growths = [[scaling.name, f"factor in {scaling.metric}", *(ratio_text(section.growth(scaling, kind)) for kind in KINDS)]
               for scaling in section.scalings if section.growth(scaling, "ottla")]
    return [*blocks, table(["Change", "Metric", "Ottla", "Kafka"], growths)] if growths else blocks


def case(section: Section, figure: Figure, verdict: str) -> str:
    return f"- {section.title}: {figure.workload}, {metric(figure)}: ratio {ratio_text(figure.ratio())}, {verdict}."


def missed_targets(results: Results) -> list[str]:
    sections = [section for section in results.sections.values() if section.has_targets]
    if not sections:
        return []
    cases = [case(section, figure, missed) for section in sections for figure in section.figures if (missed := figure.missed_target())]
    cases += [f"- {section.title}: {scaling.name.lower()} multiply {scaling.metric} by {ratio_text(growth)}."
              for section in sections for scaling in section.scalings if (growth := section.growth(scaling, "ottla") or 0) > GROWTH_MAX]
    cases += [f"- {section.title}: the section is incomplete." for section in sections
              if section.errors or not all(figure.ratio() for figure in section.figures)]
    rule = ("Under production conditions and sustained load, the targets are at least Kafka's throughput, no higher latency and at most "
            "half of its CPU time. Ten times the clients or partitions should at most double the CPU time per request.")
    return ["### Where Ottla misses its targets", rule, "\n".join(cases) or "Ottla meets the targets of these two sections."]


def not_ahead(results: Results) -> list[str]:
    cases = [case(section, figure, shortfall)
             for section in results.sections.values() for figure in section.figures if (shortfall := figure.shortfall())]
    rule = (f"Ottla counts as ahead if its median is better by at least {MARGIN - 1:.0%} and the two ranges do not overlap. "
            f"A fixed rate of which both brokers deliver at least {SUSTAINED:.0%} is a tie, and is not listed.")
    return ["### Where Ottla is not ahead", rule, "\n".join(cases) or "Ottla is ahead or tied in every figure of this run."]


def render(results: Results) -> str:
    blocks = ["**These figures come from a smoke test and are not measurements.**"] if results.smoke else []
    blocks += [f"![Ratio of Ottla to Apache Kafka for each figure in the tables below]({CHART})",
               "### Hardware and versions", environment(results),
               "Each cell shows the median and the range of the rounds. The ratio is Ottla's median divided by Kafka's. "
               "Lower is better, except for metrics marked ↑."]
    if any(is_noisy(figure) for section in results.sections.values() for figure in section.figures):
        blocks[-1] += f" A † marks a figure with a median noise above {NOISY_CORES} cores."
    for section in results.sections.values():
        blocks += section_blocks(section)
    return "\n\n".join([*blocks, *missed_targets(results), *not_ahead(results)])


def rewrite(page: str, results: Results) -> str:
    before, begin, rest = page.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not begin or not end:
        raise BenchmarkError(f"failed to find the generated part of the page; restore the lines {BEGIN} and {END}")
    return f"{before}{BEGIN}\n\n{render(results)}\n\n{END}{after}"
