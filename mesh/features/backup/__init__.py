"""Backups and snapshots."""
