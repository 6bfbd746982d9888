"""The list of known failures excuses only what it describes."""

import unittest

from kafka_suites.known_failures import KnownFailures
from kafka_suites.model import Outcome, Result

TABLE = "| Case |\n| Loggers | one | ten |\n"
LISTING = """
[[failure]]
cause = "difference"
row = "Loggers"
reason = "Ten loggers."
message = "logger"
tests = ["s/listed"]
"""


class KnownFailuresTest(unittest.TestCase):
    def test_only_listed_failures_and_unlisted_passes_are_expected(self) -> None:
        known = KnownFailures(LISTING, TABLE)
        for test, result, is_expected in [
            ("s/listed", Result("fail", ["no logger"]), True),
            ("s/listed", Result("fail", ["no logger", "timeout"]), False),
            ("s/listed", Result("fail", ["crash: logger"]), False),
            ("s/listed", Result("pass", []), False),
            ("s/listed", Result("skip", []), False),
            ("s/other", Result("pass", []), True),
            ("s/other", Result("fail", []), False),
            ("s/other", Result.of([]), False),
            ("s/other", None, False),
        ]:
            with self.subTest(test=test, result=result):
                self.assertEqual(known.mismatch(test, result) is None, is_expected)

    def test_one_failed_invocation_fails_the_test(self) -> None:
        outcomes = [Outcome(test="t", status="pass", detail=""), Outcome(test="t", status="fail", detail="")]
        self.assertEqual(Result.of(outcomes).status, "fail")

    def test_invalid_entries_are_rejected(self) -> None:
        for listing, error in [
            (LISTING.replace("Loggers", "Log"), "does not have"),
            (LISTING.replace("difference", "wording"), "hides"),
            (LISTING.replace("difference", "unknown"), "has the cause"),
            (LISTING * 2, "twice"),
        ]:
            with self.subTest(error), self.assertRaisesRegex(ValueError, error):
                KnownFailures(listing, TABLE)
