"""Hooks and `prime` for coding agents."""
