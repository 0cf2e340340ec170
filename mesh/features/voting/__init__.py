"""Exclusive tasks and consistency levels."""
