"""Decisions, notes and messages."""
