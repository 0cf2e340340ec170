"""
Gossip: connection management, broadcast and anti-entropy.

Every entry must reach every member, although connections break and machines stay offline for days.
So new entries are pushed for speed, and logs are compared for completeness.

Three independent state machines spread entries through the mesh. `membership` keeps a connection,
called a *link*, to each known peer, and `views` selects a subset of them in a large mesh.
`broadcast` pushes new entries along a Plumtree per author, which is fast but best-effort.
`reconcile` periodically compares frontiers with each peer and fetches whatever is missing, which
guarantees convergence; log events call this "repair".

A frontier has one *row* per lane, which gives the lane's last entry, its *head*. A *root* is a hash
of the rows. In Plumtree, a *graft* asks a peer to push an author's entries, and a *prune* asks it
only to announce them.

The parts of the three machines:

- Membership: `targets` remembers the peers and addresses to dial. `undialable` paces the dials of
  members that are heard through others, but cannot be reached.
- Broadcast: `tree` records whose entries a link pushes and whose it only announces. `announcements`
  decides when to ask for an announced entry, and from which peer. `push_codec` encodes pushes
  and announcements. `bursts` decides when a busy node gathers entries.
- Comparing logs: `session` is the state of one link. `comparison` compares roots and then rows,
  which `exchange` merges.
- Fetching: `ranges` assigns each wanted lane to one link, `pull` requests the entries, and `serve`
  answers. `catch_up` decides how long a node that has missed entries hands out no tasks.
- Forks: `bisect` finds the first entry at which two copies of a lane differ, and `branch` fetches
  the selected branch.

`messages` defines the peer messages, and `limits` bounds them and the machines' state.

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
