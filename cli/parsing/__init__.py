"""Argument parsing for the `mesh` command."""
