"""Clusters, processes, histories and checks for the tests of `ottla mirror`."""
