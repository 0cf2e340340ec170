"""
Gossip: connection management, broadcast and anti-entropy.

Three independent state machines spread signed log entries through the mesh. `membership` keeps
connections (links) to known peers, and `views` selects a subset of them in a large mesh.
`broadcast` pushes new entries along a Plumtree per author, which is fast but best-effort.
`reconcile` periodically compares version vectors (frontiers) with each peer and fetches whatever is
missing, which guarantees convergence; log events call this "repair".

They perform no I/O, and see the replica only through `mesh.core.ports.ReplicaPort`.
"""

from mesh.gossip.broadcast import Broadcast, LinkPush, TreeMessage
from mesh.gossip.membership import Membership, PeerView
from mesh.gossip.reconcile import ForkFound, LinkSync, Outcome, Reconcile

__all__ = [
    "Broadcast",
    "ForkFound",
    "LinkPush",
    "LinkSync",
    "Membership",
    "Outcome",
    "PeerView",
    "Reconcile",
    "TreeMessage",
]
