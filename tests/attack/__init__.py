"""Regression tests for attacks on the protocol, each of which must keep failing."""
