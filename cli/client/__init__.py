"""Calling the node from a command."""
