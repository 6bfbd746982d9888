"""Runs the test suites of Apache Kafka and of client libraries, and compares the results with known-failures.toml."""

import sys

from kafka_suites.runner import main

sys.exit(main(__doc__))
