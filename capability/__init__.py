"""
Authorization without a server: keys, signed entries, grant chains and validation.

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

`Keyring` issues, attenuates, verifies and revokes grants in programs that run no node.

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
