"""Compares Ottla's figures with those of the older binary that ran in the same rounds."""

from statistics import median

from benchmarks.suite import page
from benchmarks.suite.results import THROUGHPUT, Figure, Results, ratio_text

TOLERANCE = 1.05


def loss(figure: Figure) -> float | None:
    """The factor by which Ottla's median is worse than the older binary's, if both are positive."""
    new, old = median(figure.values["ottla"] or [0]), median(figure.old or [0])
    if new <= 0 or old <= 0:
        return None
    return old / new if figure.category == THROUGHPUT else new / old


def verdict(figure: Figure) -> str:
    if (loss(figure) or 0) <= TOLERANCE:
        return ""
    new, old = figure.values["ottla"], figure.old
    return "worse, but the ranges overlap" if max(min(new), min(old)) <= min(max(new), max(old)) else "worse"


def table(results: Results) -> str:
    rows = [[section.title, figure.workload, page.metric(figure), page.spread(figure.values["ottla"]), page.spread(figure.old),
             ratio_text(loss(figure)), verdict(figure)]
            for section in results.sections.values() for figure in section.figures if figure.old]
    return page.table(["Section", "Workload", "Metric", "Ottla", "Older binary", "Factor of loss", "Verdict"], rows, 3)
