"""
Backups and snapshots.

A backup is a file from which a node's lost home can be restored; `handlers` makes one on request
and `schedule` every hour. A snapshot (`snapshots`) is the materialized state saved in the node's
database, so that startup replays only the end of the log.
"""
