"""
Resource limits that protect one node. None of them affects whether an entry is valid.

Limits that do affect validity are in `capability.limits` and never change within a rules version.
"""

from typing import Final

#: How far an entry may be ahead of this node's wall clock before its lane is parked, in ms.
#: Source: UCAN recommends ±60 s; laptops drift less than that.
SKEW_MS_MAX: Final = 60_000
#: Buffered writes are sealed at most this long after they were made, in ms.
FLUSH_INTERVAL_MS: Final = 10_000
#: The same for SOFT writes. Connected peers already have them by gossip.
SOFT_FLUSH_MS: Final = 120_000
#: The same for HELD writes. It must stay far below the two heartbeats of a hard budget's bound.
HOLD_MS: Final = 500
#: Pending LOCAL rows above which they are sealed at once. This bounds memory and start-up time.
PENDING_ROWS_MAX: Final = 10_000
#: Entries remembered as sealed from buffered writes before any peer reported its log heads, summed
#: over restarts. An estimate: the rows of one start.
EARLY_ENTRIES_MAX: Final = 10_000
#: Operations in one sealed group; below `capability.limits.OPS_MAX`, so that bodies stay small.
GROUP_OPS_MAX: Final = 1_000
#: Encoded size at which a group is sealed, well below the size limit of an entry.
GROUP_BYTES_MAX: Final = 64 * 1024
#: Inputs that one engine batch takes before it commits.
BATCH_INPUTS_MAX: Final = 256
#: Inputs queued for the engine. Beyond this, links and interfaces are blocked.
INBOX_MAX: Final = 1_024
#: Minimum delay before retrying a deadline that its `Tick` did not advance, in ms.
TICK_MS_MIN: Final = 5
#: Entries ahead of a gap (deferred), all authors together, in entries and bytes.
#: Here and in the waiting room, the author using the most space is evicted first and refetched.
DEFERRED_ENTRIES_MAX: Final = 10_000
DEFERRED_BYTES_MAX: Final = 16 * 1024 * 1024
#: Buffered entries from authors with no known grant.
WAITING_ENTRIES_MAX: Final = 1_000
WAITING_BYTES_MAX: Final = 8 * 1024 * 1024
#: Requested entries of pinned branches: enough for one request per link.
EXPECTED_MAX: Final = 16_384
#: Rejected entries remembered for `status` and `doctor`.
REFUSALS_KEPT_MAX: Final = 100
#: Size of one encoded peer message. It fits a few entries, which are at most 256 KiB each.
MESSAGE_BYTES_MAX: Final = 1024 * 1024
#: Bytes of entries that one `get` asks for; the next window is asked for when it has arrived.
#: This bounds memory, and the data sent again after a disconnect.
WINDOW_BYTES: Final = 256 * 1024
#: Up to this many nodes, every pair is linked. In a larger mesh, regions up to this size are dense.
ALL_PAIRS_MAX: Final = 16
#: Concurrent links, and so the most workers that one hub serves.
LINKS_MAX: Final = 256
#: Known peers that are remembered.
PEERS_MAX: Final = 1_024
#: Addresses that are remembered per peer.
ADDRESSES_MAX: Final = 8
#: Redial backoff in ms. It doubles from the minimum to the maximum, with ±25 % jitter, and never
#: gives up. Three nodes must reconnect within 10 s after a partition heals. With a maximum of 15 s,
#: one long partition in ten took over 9 s (worst 17 s); with 5 s, the worst of 20,000 took 6.7 s,
#: given dials of 3 s.
REDIAL_MS_MIN: Final = 500
REDIAL_MS_MAX: Final = 5_000
#: Anti-entropy: roots are compared with each link at least this often, in ms.
REPAIR_INTERVAL_MS: Final = 5_000
#: An anti-entropy session without progress for this long is restarted, in ms.
REPAIR_TIMEOUT_MS: Final = 20_000
#: Keepalive interval of a link, and the silence after which it is closed, in ms.
#: Source: a TCP connection resumes 12 s late after a silent 15 s outage; a new one takes 1 ms.
HEARTBEAT_MS: Final = 1_000
KEEPALIVE_TIMEOUT_MS: Final = 4_000
#: How often a congested link says so to the engine, in ms.
CONGESTION_REPORT_MS: Final = 1_000
#: Congestion prolongs the wait for a response up to this total, in ms: a full send buffer takes
#: six minutes at 100 kbit/s.
CONGESTED_MS_MAX: Final = 600_000
#: Send buffer of one link, in bytes. When it is full, anti-entropy pauses and pushes are dropped
#: (they are announced later).
OUTBOX_BYTES_MAX: Final = 4 * 1024 * 1024
#: Events kept for subscribers that reconnect. An older cursor is answered with `reset`.
EVENTS_KEPT_MAX: Final = 100_000
#: Tree depth at creation. It bounds the cost of walking to the root.
TREE_DEPTH_MAX: Final = 256
#: A text field's value in UTF-8 bytes; longer text belongs in an attachment.
TEXT_BYTES_MAX: Final = 64 * 1024
#: Default, minimum and maximum heartbeat interval, in ms. An estimate: with a thousand members,
#: each node verifies 70 signatures a second.
BEAT_MS: Final = 15_000
BEAT_MS_MIN: Final = 100
BEAT_MS_MAX: Final = 3_600_000
#: Signals within this time are one request to stop. A wrapper such as `uv run` or `timeout`
#: forwards a signal that its whole process group has received, so the program gets that signal
#: twice. A guess.
SIGNAL_ECHO_S: Final = 1.0
#: The default disk space for attached files and logs.
FILES_QUOTA_MB: Final = 10 * 1024
