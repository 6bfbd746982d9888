"""Runs the ducktape system tests of Apache Kafka, and compares the results with known-failures.toml."""

import sys

from kafka_ducktape.runner import main

sys.exit(main(__doc__))
