"""A grammar of ECMAScript regular expressions, each with a text that matches it.

The text repeats one letter, and every atom of the pattern matches that letter. A match is therefore certain once the text is long
enough, and a backtracking engine has as many choices as possible.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from harness.schemas.generated_schemas.draw import BRANCHES, DEPTH, LENGTH, Dimension, Draw, nested

TERMS = Dimension("pattern terms", 3, edges=(100, 500))
COUNT = Dimension("repetition count", 30, 1 << 32, (100, 1000))
# A repetition count would otherwise ask for a text that no request can hold. Such a text is too short to match.
REQUIRED_LETTERS_MAX = 100_000
CLASSES = {"a": ["a", "[a-z]", r"\w", r"\D", r"\p{L}", r"\p{Ll}"], "7": [r"\d", "[0-9a-f]", r"\w", r"\p{N}", r"\P{L}"],
           "é": [r"\u00e9", r"\W", r"\p{L}", r"[\p{L}\p{N}_]"]}
ANY_LETTER = [".", r"\S", "[^,;]"]


@dataclass(frozen=True)
class Term:
    """A part of a pattern. It matches `letters` letters if `ahead` more follow."""

    source: str
    letters: int
    ahead: int = 0


class Grammar:
    def __init__(self, draw: Draw[Any]) -> None:
        self.draw, self.letter = draw, draw.pick(list(CLASSES))

    def atom(self) -> str:
        return self.draw.pick(CLASSES[self.letter] + ANY_LETTER)

    def repetition(self) -> Term:
        quantifier = self.draw.pick(["*", "+", "?", "*?", "+?"])
        return Term(self.atom() + quantifier, int(quantifier.startswith("+")))

    def counted(self) -> Term:
        count = self.draw.size(COUNT)
        bounds, letters = self.draw.pick([(f"{count}", count), (f"{count},", count), (f"1,{count}", 1)])
        return Term(f"{self.atom()}{{{bounds}}}", letters)

    def quantified(self) -> Term:
        return self.draw.pick([self.repetition, self.counted])()

    def lookahead(self) -> Term:
        inner = self.quantified()
        return Term(f"(?={inner.source})", 0, inner.letters)

    def negative_lookahead(self) -> Term:
        return Term(f"(?!{self.quantified().source},)", 0)

    def lookbehind(self) -> Term:
        count = self.draw.size(COUNT)
        run = f"{self.atom()}{{{count}}}"
        return self.draw.pick([Term(f"{run}(?<={run})", count), Term(f"(?<!,{run})", 0)])

    def backreference(self) -> Term:
        inner = self.quantified()
        return Term(rf"({inner.source})\1", 2 * inner.letters)

    def boundary(self) -> Term:
        inner = self.quantified()
        return Term(rf"(?:\b|\B){inner.source}", inner.letters)

    def alternation(self) -> Term:
        inner = self.quantified()
        return Term("(?:" + "|".join([inner.source] * self.draw.size(BRANCHES)) + ")", inner.letters)

    def groups(self) -> Term:
        inner, closing = self.quantified(), self.draw.pick([")+", ")*", "){1,2}"])
        return Term(nested("(?:", inner.source, closing, self.draw.size(DEPTH)), inner.letters)


CONSTRUCTS: dict[str, Callable[[Grammar], Term]] = {
    "repetition": Grammar.repetition, "counted repetition": Grammar.counted, "lookahead": Grammar.lookahead,
    "negative lookahead": Grammar.negative_lookahead, "lookbehind": Grammar.lookbehind, "backreference": Grammar.backreference,
    "word boundary": Grammar.boundary, "alternation": Grammar.alternation, "nested groups": Grammar.groups,
}


def pattern_and_text(draw: Draw[Any], construct: str) -> tuple[str, str]:
    """A pattern that repeats the construct, and a text that matches it or only lacks the final semicolon."""
    grammar = Grammar(draw)
    term, count = CONSTRUCTS[construct](grammar), draw.size(TERMS)
    pattern = draw.pick(["", "", "^"]) + term.source * count + f"{grammar.atom()}*;"
    draw.pattern_bytes = max(draw.pattern_bytes, len(pattern))
    letters = min(term.letters * count + term.ahead, REQUIRED_LETTERS_MAX) + draw.size(LENGTH)
    return pattern, grammar.letter * letters + ("" if draw.violates() else ";")
