"""Rewrites the generated parts of docs/PERFORMANCE.md and docs/reference/benchmarks.md, and the chart, from the results of benchmarks/run.

With several files, a section in a later file replaces the same section in an earlier one. Use this to repeat one section.
"""

import argparse
import sys
from pathlib import Path

from benchmarks.suite import ROOT, BenchmarkError, chart, page, setup
from benchmarks.suite.results import Results

DOCS = ROOT / "docs"
PAGES = {"PERFORMANCE.md": page.summary, "reference/benchmarks.md": page.reference}


def load(path: Path) -> Results:
    try:
        return Results.load(path)
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise BenchmarkError(f"failed to read results from {path}: {type(error).__name__}: {error}") from error


def merge(paths: list[Path]) -> Results:
    merged = load(paths[0])
    for path in paths[1:]:
        later = load(path)
        for name in ("smoke", "rounds", "hardware", "versions"):
            if getattr(later, name) != getattr(merged, name):
                raise BenchmarkError(f"failed to merge {path} into {paths[0]}: the runs differ in {name!r}")
        merged.sections |= later.sections
    return merged


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("results", nargs="+", type=Path, metavar="JSON")
    parser.add_argument("--output", type=Path, metavar="DIRECTORY", help="write the page and the chart here instead of to docs/")
    options = parser.parse_args()
    results = merge(options.results)
    if results.smoke and options.output is None:
        raise BenchmarkError("the results of a smoke test do not belong in docs/; pass --output")
    if results.versions["Commit"] == setup.UNKNOWN_COMMIT and options.output is None:
        raise BenchmarkError("the results name no commit; pass --output, or repeat the run with OTTLA_COMMIT")
    directory = options.output or DOCS
    files = {name: page.rewrite((DOCS / name).read_text(encoding="utf-8"), render(results)) for name, render in PAGES.items()}
    files[page.CHART] = chart.render(page.headlines(results))
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(content, encoding="utf-8")
        print(f"wrote {directory / name}")


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, OSError) as error:
        sys.exit(f"error: {error}")
