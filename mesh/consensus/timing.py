"""Raft's heartbeat interval and election timeouts, which all voters share."""

from typing import Final

#: The leader's heartbeat interval. Source: etcd's default, a tenth of its election timeout.
BEAT_MS: Final = 100
#: The range from which each election timeout is drawn.
#: Source: §9.3 of the paper uses 150–300 ms on a quiet network and finds longer ones harmless.
#: Twice that tolerates three lost heartbeats, and still replaces a dead leader within 1.5 s.
ELECTION_MS_MIN: Final = 300
ELECTION_MS_MAX: Final = 600
