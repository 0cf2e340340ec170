"""Triggers and escalation."""
