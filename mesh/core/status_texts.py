"""
Texts in a node's status and progress by which a command recognizes a problem or a wait.

Do not reword them: homes store some of them, and the command also reads the status of nodes of the
last release.
"""

from __future__ import annotations

from typing import Final

#: Prefixes of `blocked`: a repaired home that waits for its peers, and logs that cannot continue.
RECOVERING: Final = "this home is being repaired"
DIVERGED: Final = "this home and its peers hold different entries"
LOG_ENDED: Final = "this node's own log has ended"
#: The prefix of a refusal of a file, if the disk has no room for any file.
NO_ROOM_FOR_FILES: Final = "the disk has no room for files"
#: The prefix of the progress of a call that waits for the index.
INDEXING: Final = "building the search index"
#: The prefix of a `last_error` whose reason the peer has sent.
CLOSED_BY_PEER: Final = "closed by the peer: "
#: The `code` among a status's `goodbyes` by which a peer says that this node is not a member.
NOT_A_MEMBER_CODE: Final = 1
#: The `last_error` of an address at which another node has this node's key.
COPY_RUNS_THERE: Final = "a copy of this home runs there"
TICKET_REUSED: Final = "two machines joined with one ticket, so the work of one or both is invalid"
TICKET_REUSED_REMEDY: Final = (
    "their tasks are offered again; if such a machine still exists, run `mesh doctor` there. For "
    "machines that share a ticket, use: mesh invite --reusable"
)
KEY_REMEDY: Final = "connect to a member that reads the whole mesh, such as the founder"
#: The goodbye reason of a clean shutdown. Peers of every release recognise it by this text.
NODE_STOPS: Final = "the node stops"
#: The goodbye reason of a new member, before it starts its node.
DOWNLOAD_ENDED: Final = "borrowed"
#: Why a call through a `mesh relay` has failed.
NOT_AT_RELAY: Final = "the relay works, but that member is not connected to it"
