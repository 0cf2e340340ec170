"""
State transfer to a new member.

Replaying a large log would delay a new member's first task, so a peer sends it a snapshot
(`sender`) and then the log in the background (`backfill`). The new member verifies both afterwards,
and discards them if verification fails. This transfer is called a *loan*.
"""
