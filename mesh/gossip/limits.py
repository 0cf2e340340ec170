"""Limits on peer messages and gossip state. Each protects only the local node."""

from typing import Final

from capability.limits import TICKET_CHAIN_MAX
from mesh.core.limits import MESSAGE_BYTES_MAX, WINDOW_BYTES

#: The first message on a link, from an unverified peer: a ticket's chain and some text.
HELLO_BYTES_MAX: Final = 64 * 1024
#: Short text of a hello or goodbye (software, name, reason), in UTF-8 bytes.
TEXT_BYTES_MAX: Final = 64
REASON_BYTES_MAX: Final = 200
#: A host name or address literal. Source: RFC 1035 §2.3.4, 253 visible characters.
HOST_BYTES_MAX: Final = 253
#: Addresses of one node in a message. Only the first `mesh.core.limits.ADDRESSES_MAX` are stored
#: and forwarded, which bounds a list of peers.
ADDRESSES_RECEIVED_MAX: Final = 64
#: Extension pairs of a hello. Leaves room for later versions.
EXT_PAIRS_MAX: Final = 16
#: Entries that a joining node presents: its ticket's chain and its member grant.
JOIN_CHAIN_MAX: Final = TICKET_CHAIN_MAX + 1
#: Rows per part. A row takes at most 115 bytes (usually 77), so a part is at most 64 KiB.
ROWS_MAX: Final = 560
#: Rows that the initiator lists: half a send buffer. The other side answers with the rest.
ROWS_LISTED_MAX: Final = 48 * ROWS_MAX
#: Parts of one list of rows: over a million rows, far above PEERS_MAX authors in two lanes.
PARTS_MAX: Final = 2048
#: Ranges of one `get`, ids of one `get by id`.
RANGES_MAX: Final = 256
IDS_MAX: Final = 256
#: Sequence numbers of one `get headers`: a bisection among n entries takes log₁₇ n rounds.
HEADERS_MAX: Final = 16
#: Entries per push or response. An empty data entry takes about 260 bytes.
ENTRIES_MAX: Final = 4096
#: Entry bytes per push, leaving room in the message for framing.
PUSH_BYTES_MAX: Final = MESSAGE_BYTES_MAX - 64 * 1024
#: Lanes for which a link tracks the peer's position, for broadcast. The oldest is evicted.
KNOWN_LANES_MAX: Final = 4096
#: Authors for which a link tracks eager or lazy mode, and a node tracks the source link. Evicting
#: the oldest costs at most one duplicate and a prune.
TREES_MAX: Final = 4096
#: Largest hop count in a push or announcement; higher counts are clamped. An estimate: the diameter
#: of a mesh of 10,000 nodes is below 20.
HOPS_MAX: Final = 255
#: Author aliases in announcements, per link and direction. Beyond this, numbering restarts.
HAVE_AUTHORS_MAX: Final = 1024
#: Lanes per announcement: 43 KiB if each has its own author.
HAVES_MAX: Final = 1024
#: Queued announcements per link. Beyond this, the oldest is left to anti-entropy.
ANNOUNCED_MAX: Final = 4096
#: Announced lanes awaited from one link. Further ones are left to anti-entropy.
AWAITED_MAX: Final = 1024
#: Bytes in the response to a graft, plus one entry: the same as an anti-entropy window.
GRAFT_BYTES_MAX: Final = WINDOW_BYTES
#: Lanes of one graft, authors of one prune.
GRAFTS_MAX: Final = 256
#: Keeps a prune message within 34 KiB.
PRUNES_MAX: Final = 1024
#: Links on which each entry is announced, in rotation. The paper uses all links, which is quadratic
#: on a full mesh; gossipsub's D_lazy is 6.
HAVE_LINKS_MAX: Final = 6
#: Announcements are batched for this long, in ms; pushes are never delayed. An estimate: long
#: enough to merge a burst, and for one side's announcement to make the other's unnecessary.
HAVE_DELAY_MS: Final = 50
#: In a mesh of more than `ALL_PAIRS_MAX` nodes, the least time between two rounds of announcements
#: of data entries, in ms. It delays the repair of a tree; 1,000 ms saves only 1 % more bytes.
HAVE_INTERVAL_MS: Final = 250
#: Delay before an announced entry that has not arrived is requested, in ms. An estimate: the paper
#: (§3.7) suggests the latency of the diameter, here five hops of 40 ms.
GRAFT_MS: Final = 250
#: Delay before the next announcer is asked, in ms. An estimate: the paper (§3.7) suggests less than
#: the first delay, about one round trip.
REGRAFT_MS: Final = 125
#: Unanswered grafts after which a peer's announcements are ignored. A push of the peer's own new
#: entries lowers the count by one, and a new entry that it relayed clears the count. An estimate.
UNANSWERED_MAX: Final = 16
#: An announcer this many hops closer to the author replaces the current pusher. The paper (§3.8)
#: uses 7 for one tree of 10,000 nodes.
OPTIMIZE_HOPS_MIN: Final = 3
#: Consecutive duplicate-only pushes after which a link is pruned for all authors that it has not
#: delivered yet. With 2, a new author's first entry often waits for a graft; with 5, a mesh of 15
#: sends twice as many duplicates while it forms.
DUPLICATE_PUSHES_MAX: Final = 3
#: Lanes wanted from one link at once, to bound memory. The next exchange finds the rest.
WANTS_MAX: Final = 8192
#: Retries of a stalled lane after others have advanced. One authority lane may need a grant from
#: another, in a chain of up to `capability.limits.CHAIN_DEPTH_MAX`; this is twice that depth.
PASSES_MAX: Final = 16
#: Lanes queued for bisection, per link.
BISECTIONS_MAX: Final = 64
#: Ids kept while fetching one pinned branch: 6 MiB including Python's overhead. A longer branch is
#: fetched in rounds, lowest first. An estimate: a copied home that wrote once a second for a day.
BRANCH_IDS_MAX: Final = 65_536
#: Time allowed for walking down a branch before other branches get a turn, in ms. It doubles on
#: each retry, up to the maximum. A day of one entry per second takes 5,400 requests, or 9 minutes
#: at 100 ms each, and completes on the fifth try. Both are estimates.
BRANCH_WALK_MS_MIN: Final = 30_000
BRANCH_WALK_MS_MAX: Final = 3_600_000
#: Requests per bisection: log₂ of the longest lane, although each request gains four bits.
BISECTION_STEPS_MAX: Final = 64
#: Fork proofs that a link remembers its peer to have. Bounds memory use.
PROOFS_KNOWN_MAX: Final = 1024
#: Common roots that are remembered, all peers together. Bounds memory use.
COMMON_ROOTS_MAX: Final = 1024
#: A lane requested on one link is not requested on another for this long, in ms. An estimate: a
#: window takes 2 s at 1 Mbit/s.
IN_FLIGHT_MS_MAX: Final = 10_000
#: While a link is receiving a large transfer, its reservation of lanes is renewed, until this long
#: after the request, in ms. A window takes 21 s at 100 kbit/s.
SLOW_WINDOW_MS_MAX: Final = 30_000
#: Roots are compared this long after the last change, ahead of the regular interval, so that "in
#: sync" is current when users check. A burst costs one comparison.
SETTLE_MS: Final = 500
#: Comparison interval, in ms, for two nodes that were equal twice and have not changed since. An
#: estimate: the heartbeat interval.
IDLE_COMPARE_MS: Final = 15_000
#: Longest anti-entropy backoff for a peer that does not deliver what it advertises, in ms.
REPAIR_BACKOFF_MS_MAX: Final = 60_000
#: Nodes whose addresses fit one message. A receiver accepts no more.
PEERS_ANNOUNCED_MAX: Final = 64
#: A link may announce PEERS_ANNOUNCED_MAX nodes per this interval, in ms. Each may be dialled, so
#: without a limit a member could direct unlimited connection attempts at any address.
ANNOUNCE_INTERVAL_MS: Final = 60_000
#: Concurrent dials, so that a node with a thousand known peers does not dial them all at once.
DIALS_MAX: Final = 16
#: A dial with no result after this long has failed, in ms. The driver times out earlier; this keeps
#: a lost result from stopping redials. An estimate.
DIAL_MS_MAX: Final = 30_000
#: If two nodes dial each other simultaneously, both links open within this time, in ms: a dial
#: takes at most 3 s and its handshake 5 s.
SIMULTANEOUS_DIAL_MS_MAX: Final = 10_000
#: How many addresses are kept that belong to no verified member, and how many of this node's own
#: addresses, which must not be dialled.
HINTS_MAX: Final = 64
OWN_ADDRESSES_MAX: Final = 64
#: Size of one encoded peer record.
PEER_BYTES_MAX: Final = 4096
#: In a large mesh, a node in a region of up to `ALL_PAIRS_MAX` nodes dials peers of that region
#: until it has `DENSE_MIN` links. A node offers to close those above `LINKS_KEPT_MAX`. An
#: estimate: a dozen idle links cost little.
DENSE_MIN: Final = 10
LINKS_KEPT_MAX: Final = 12
#: In a larger region, a node dials until it has `VIEW_MIN` links within the region, and offers to
#: close those above `VIEW_MAX`.
#: Source: HyParView's active view is 5 for 10,000 nodes. The slack admits newcomers without churn.
VIEW_MIN: Final = 5
VIEW_MAX: Final = 8
#: Node pairs that link two regions. If half of all nodes fail at once, one pair usually survives.
GATEWAYS: Final = 3
#: Links to other regions that one node of a small region may have. Leaves room for local links.
GATEWAY_LINKS_MAX: Final = 8
#: Up to this many regions, every two are linked. With more, two regions are linked if their
#: distance in the sorted, circular list of names is a power of two.
REGIONS_ALL_MAX: Final = 8
#: How often a node reviews its links, in ms. An estimate.
REVIEW_MS: Final = 5_000
#: A non-gateway link to another region is closed after this time, in ms, which lets a new member
#: learn of other peers first. An estimate.
CROSS_REGION_GRACE_MS: Final = 30_000
#: A peer that closes a link this soon after it opened is assumed to be full, and others are
#: preferred for the same time, in ms. An estimate.
FULL_MS: Final = 30_000
#: How often a node sends addresses to one peer, in ms. Source: iroh-gossip's shuffle interval.
SHUFFLE_MS: Final = 60_000
