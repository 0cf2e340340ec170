"""
Gossip: connection management, broadcast and anti-entropy.

Three independent state machines spread entries through the mesh. `membership` keeps a connection,
called a *link*, to each known peer, and `views` selects a subset of them in a large mesh.
`broadcast` pushes new entries along a Plumtree per author, which is fast but best-effort.
`reconcile` periodically compares frontiers with each peer and fetches whatever is missing, which
guarantees convergence; log events call this "repair".

A frontier has one *row* per lane, which gives the lane's last entry, its *head*. A *root* is a hash
of the rows. In Plumtree, a *graft* asks a peer to push an author's entries, and a *prune* asks it
only to announce them.

The machines perform no I/O, and see the replica only through `mesh.core.ports.ReplicaPort`.
"""

from mesh.gossip.broadcast import Broadcast, LinkPush, TreeMessage
from mesh.gossip.membership import Membership, PeerView
from mesh.gossip.reconcile import ForkFound, LinkSync, Reconcile, Reconciled

__all__ = [
    "Broadcast",
    "ForkFound",
    "LinkPush",
    "LinkSync",
    "Membership",
    "PeerView",
    "Reconcile",
    "Reconciled",
    "TreeMessage",
]
