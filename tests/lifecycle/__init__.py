"""Races between machines that are apart, enumerated on the real handlers."""
