"""
Backups and snapshots.

A node can lose its home, and a long log takes long to replay. A *backup* is a file from which a
lost home can be restored. A *snapshot* is the materialized state saved in the node's database, so
that startup replays only the end of the log.

`handlers` makes a backup on request. If the node has a backup folder, `schedule` makes one every
hour and keeps each for seven days. `snapshots` decides when a snapshot is due.
"""
