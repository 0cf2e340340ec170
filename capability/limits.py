"""
Limits on signed data.

Verdicts depend on these, so they must be the same on every replica. Changing one requires a new
rules version. Limits that only protect one node's memory are in `mesh.core.limits`.
"""

from typing import Final

#: Longest wire form of one entry. Source: reference figure for reassembled entries, 256 KiB.
ENTRY_BYTES_MAX: Final = 256 * 1024
#: Longest header. Only its integers vary in size, so this leaves ample room.
HEADER_BYTES_MAX: Final = 256
#: Longest body: the entry minus its header, signature and msgpack framing.
BODY_BYTES_MAX: Final = ENTRY_BYTES_MAX - HEADER_BYTES_MAX - 64 - 16
#: Deepest nesting of a signed value.
DEPTH_MAX: Final = 16
#: Deepest nesting of a field's value: the body, its list of ops and the op are three levels.
VALUE_DEPTH_MAX: Final = DEPTH_MAX - 3
#: A decimal number and an attachment's media type, in bytes.
DECIMAL_BYTES_MAX: Final = 64
MEDIA_BYTES_MAX: Final = 128
#: Longest chain from a root key to a leaf. An estimate: a founder, teams, their agents, subagents
#: and the tickets between them take seven links.
CHAIN_DEPTH_MAX: Final = 8
#: Scopes per grant, origin steps per scope, and caveats per grant.
SCOPES_MAX: Final = 64
STEPS_MAX: Final = 64
CAVEATS_MAX: Final = 16
#: Rows in one pin: 1,024 authors are about 120 KiB, below `BODY_BYTES_MAX`.
PIN_ROWS_MAX: Final = 1024
#: A grant's label and a mesh's name, in UTF-8 bytes.
LABEL_BYTES_MAX: Final = 64
#: An item's origin key and its position among its siblings, in bytes.
KEY_BYTES_MAX: Final = 64
POSITION_BYTES_MAX: Final = 64
#: References per data entry, and how many of them may name log heads that the author had seen.
REFS_MAX: Final = 4096
HEADS_MAX: Final = 16
#: Items, names and operations of one data entry; an index of an op fits 16 bits.
NODES_MAX: Final = 4096
NAMES_MAX: Final = 4096
OPS_MAX: Final = 4096
#: Dots that one op cites, and dots that one op removes.
CITES_MAX: Final = 8
KILLS_MAX: Final = 1024
#: The labels of a box or a share: the greatest depth of a subtree that has keys of its own.
LABELS_MAX: Final = STEPS_MAX
#: How many times its deflated size a box's contents may have. So one entry inflates to 4 MiB.
INFLATION_MAX: Final = 16
#: Shares in one entry. At the greatest depth, that many fit `BODY_BYTES_MAX`.
SHARES_MAX: Final = 64
#: A field's or event type's name in UTF-8 bytes.
NAME_BYTES_MAX: Final = 128
#: Maximum length of an authority lane, valid or not (docs/development/formats/log.md, rule 3).
AUTHORITY_SEQ_MAX: Final = 1 << 20
#: Dead entries after which a data lane ends (docs/development/formats/log.md, rule 3). An estimate:
#: one per minute for a day.
VOID_SUFFIX_MAX: Final = 1440
#: How many limits a genesis may set for its mesh.
GENESIS_LIMITS_MAX: Final = 64
#: Base pins of a revocation or seal, and the length of its reason in UTF-8 bytes.
BASE_PINS_MAX: Final = 64
REASON_BYTES_MAX: Final = 256
#: Ranges per adoption.
ADOPTS_MAX: Final = 1024
#: Root keys of one mesh.
ROOTS_MAX: Final = 16
#: Entries in a ticket's chain: genesis, up to CHAIN_DEPTH_MAX links.
TICKET_CHAIN_MAX: Final = CHAIN_DEPTH_MAX + 1
#: A ticket before base32 encoding. It is pasted by hand and sent in a joiner's first frames.
TICKET_BYTES_MAX: Final = 16 * 1024
#: Addresses in a ticket, and the longest host name that DNS allows.
TICKET_ADDRESSES_MAX: Final = 16
HOST_BYTES_MAX: Final = 253
#: Integers fit a signed 64-bit type, which every language has.
INT_MAX: Final = (1 << 63) - 1
#: "Never expires": the latest time that the format can represent, in ms.
NEVER_MS: Final = INT_MAX >> 16
