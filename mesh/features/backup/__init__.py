"""
Backups and snapshots.

A backup is a file from which a lost home can be restored; `handlers` makes one on request and
`schedule` every hour. A snapshot (`snapshots`) is the materialized state saved inside the home, so
that startup replays only the end of the log.
"""
