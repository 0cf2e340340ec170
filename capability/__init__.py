"""
Authorization without a server: keys, signed entries, grant chains and validation.

No server checks a write, so every replica must decide for itself whether the author was allowed to
make it, and all replicas must reach the same verdict.

Every write is an *entry* in its author's hash-chained log (`entry`). An author has two logs, called
*lanes* (`lane`): the authority lane holds grants, pins and revocations, and the data lane holds
operations on items (`ops`, `data_body`).

An entry cites a *grant*, its *leaf*. The grant cites its own parent, and so on up to a root key
named in the mesh's first entry, the *genesis*. Each link of this chain can only narrow what its
parent allows (`authority`), so any node can check an entry offline.

The `ledger` decides which entries are valid (in the code, which *count*). The result depends only
on the set of entries stored, never on their arrival order, so replicas agree. An entry that was
valid can become invalid later:

- A *cut* (`cuts`) revokes a grant and names the last valid entry of each affected lane.
  `mesh.replica.authority.revoke` chooses those entries.
- A *fork* (`forks`), two entries at one position of a lane, invalidates both branches until a *pin*
  selects one.
- A *rotation* (`rotation`) replaces the root keys with the recovery key.

An *adoption* (`adoptions`) does the opposite: a member with authority over an author vouches for
entries whose grant was revoked, expired or missing, and they are checked against the adopter's
grant instead. An entry written without a valid grant is *dead*, and a data lane *ends* after too
many dead entries (`lane_ends`).

An entry's *rank* is the length of its grant chain. Cuts and pins affect only entries of a higher
rank, so validation has no circular dependencies.

An exclusive task's voters sign each claim (`permit`) and each handover to new voters
(`succession`). A *seat* is one such group of voters, and a *lot* is the id that ties its signatures
to the task.

The other files, by subject:

- Keys: `keys` signs and verifies, and rejects a library that misjudges the `edge_cases`. `verifier`
  lets the simulator replace verification. `recovery` derives the recovery key from its code, and
  `passphrase` encrypts files.
- Encryption: `tree_keys` derives the key of each subtree, `key_shares` gives one to a member,
  `epochs` says which keys are safe to use, and `boxes` has the body of an encrypted entry.
- Formats: `ids` derives identifiers, and `genesis` builds the first entry. `bodies` encodes the
  genesis, grants and pins, and `reserved` the other authority entries. `values` says what a field
  may hold, and `limits` how large signed data may be. `form` has the checks that all decoders
  share, and `columns` checks register writes in bulk.
- Validity: `permissions` has the bits of a grant, and `links` indexes the grant chains.
  `member_scopes` lists the subtrees that they name, and `readers` those that each member reads.
  `validation` takes an entry to its `verdict`, and `revalidation` repeats that after a cut or a
  fork.
- `envelopes` encrypts a message for one member, which others pass on. `disclosure` has the key of
  a single box.
- Joining: `ticket` is the text that admits a node, and `join_keys` pins a ticket's first use.
  Until then the node is provisional.
- Stored logs: `frontier` sums up how much of each lane is stored, and `lane_prefix` stands for a
  lane's older entries. `pruning` is the keeper's signed order and manifest, against which
  `pruned_log` checks a log.
- Consensus fields: `decision` verifies a value that a majority of voters has signed.

`keyring` issues, attenuates, verifies and revokes grants in programs that run no node. `errors` has
the exceptions.

The package does no I/O and reads no clock. docs/development/formats/log.md specifies the format and
the rules.
"""

from capability.bodies import (
    Genesis,
    Grant,
    Pin,
    PinRow,
    Scope,
    decode_genesis,
    decode_grant,
    decode_pin,
)
from capability.data_body import Data, build_data, decode_data, encode_data, parse_op
from capability.entry import (
    Entry,
    Header,
    SignedHeader,
    decode_entry,
    decode_header,
    decode_signed_header,
    make_entry,
    verify_entry,
)
from capability.errors import (
    CapabilityError,
    FormError,
    GrantRefused,
    SignatureRefused,
    TicketError,
)
from capability.genesis import genesis_entry
from capability.ids import root_worknode, session_id, worknode_id
from capability.keyring import Keyring
from capability.keys import SeedSigner, Signer, self_test, verify
from capability.ops import Op
from capability.ticket import (
    Ticket,
    TicketFacts,
    decode_ticket,
    join_proof,
    verify_join_proof,
    verify_ticket,
)
from capability.values import Value, check_value

__all__ = [
    "CapabilityError",
    "Data",
    "Entry",
    "FormError",
    "Genesis",
    "Grant",
    "GrantRefused",
    "Header",
    "Keyring",
    "Op",
    "Pin",
    "PinRow",
    "Scope",
    "SeedSigner",
    "SignatureRefused",
    "SignedHeader",
    "Signer",
    "Ticket",
    "TicketError",
    "TicketFacts",
    "Value",
    "build_data",
    "check_value",
    "decode_data",
    "decode_entry",
    "decode_genesis",
    "decode_grant",
    "decode_header",
    "decode_pin",
    "decode_signed_header",
    "decode_ticket",
    "encode_data",
    "genesis_entry",
    "join_proof",
    "make_entry",
    "parse_op",
    "root_worknode",
    "self_test",
    "session_id",
    "verify",
    "verify_entry",
    "verify_join_proof",
    "verify_ticket",
    "worknode_id",
]
