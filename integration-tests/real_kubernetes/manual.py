"""Reads the procedures of the manual, so that the scenarios run what users type."""

import re
import textwrap
from pathlib import Path

from harness.install import HOME

ROOT = HOME.parent
CHART = ROOT / "packaging" / "helm" / "ottla"
GUIDE, REFERENCE = ROOT / "docs" / "KUBERNETES.md", ROOT / "docs" / "reference" / "helm-chart.md"
MANIFEST = ROOT / "docker" / "kubernetes.yaml"
# The last version of the manifest that was not rendered from the chart.
EARLIER_MANIFEST = Path(__file__).with_name("earlier-kubernetes.yaml")

BLOCK = r"^ *```(?P<language>\w+)\n(?P<block>.*?)^ *```$"
# A command in a sentence has arguments, unlike a command's name.
INLINE = r"`(?P<inline>(?:kubectl|helm) [^\s`]+ [^`]+)`"


def section(page: Path, heading: str) -> str:
    """The text up to the next heading of any level."""
    found = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", page.read_text(), re.MULTILINE | re.DOTALL)
    assert found, f"{page} has no section {heading}"
    return found[1]


def commands(page: Path, heading: str) -> list[str]:
    """The shell blocks of a section, and the commands in its numbered steps, in their order."""
    text = section(page, heading)
    first_step = re.search(r"^1\. ", text, re.MULTILINE)
    found = []
    for match in re.finditer(f"{BLOCK}|{INLINE}", text, re.MULTILINE | re.DOTALL):
        if match["language"] == "sh":
            found.append(textwrap.dedent(match["block"]).strip())
        elif match["inline"] and first_step and match.start() > first_step.start():
            found.append(match["inline"])
    assert found, f"the section {heading} of {page} has no command"
    return found


def file(page: Path, heading: str, language: str) -> str:
    """The only block of a section in this language."""
    blocks = re.finditer(BLOCK, section(page, heading), re.MULTILINE | re.DOTALL)
    [text] = [match["block"] for match in blocks if match["language"] == language]
    return textwrap.dedent(text)
