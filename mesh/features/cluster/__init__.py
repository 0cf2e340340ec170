"""
Membership: status, invite, approve, leave, recover and upgrade.

No server keeps a list of members or a copy of their work. So a node joins with a ticket, which
contains a key and the grant that lets that key admit a member. And before a node leaves, other
members must have its writes and files.

- `handlers` issues tickets (`mesh invite`). It also has the operations `status`, `peers`, `sync`,
  `forget`, `network` and `down`.
- `restriction` checks that a ticket can restrict reading, and encrypts the mesh for the first.
- `approve` delivers a ticket over the local network, after two people have compared a code.
- `leave` waits until other members have this node's writes and files. It also has `mesh rename`.
- `handover` makes a node that is about to vanish wait until a permanent member has its work.
- `parting` decides whether `mesh down` gives back this machine's shares under `when_apart=share`.
- `restricted_members` is the service that such members need, and `profile_copies` tells them of the
  other machines' workers.
- `recover` uses the recovery code to replace the founder, if its key is lost or stolen.
- `upgrade` lists the members' versions, and how each is incompatible with this node's. It also
  names those of the `upgrade_steps` for which `upgrade_evidence` finds a reason in the data.
"""
