"""
Conflict-free replicated data types (CRDTs), independent of networking and storage.

Replicas of a CRDT accept writes without coordination and agree once they have received the same
writes. Their states form a *lattice*: `a.join(b)` is the least state that includes both. Because a
join is commutative, associative and idempotent, updates can be reordered, batched and repeated.

A mutator does not modify its state. It returns a *delta*, a small state that holds only the change,
which the caller joins locally and sends to other replicas:

    >>> tags = AWSet().add(replica=b"a", value="urgent")
    >>> removal = tags.remove(value="urgent")
    >>> concurrent_add = tags.add(replica=b"b", value="urgent")
    >>> tags.join(removal).values()
    ()
    >>> tags.join(concurrent_add).join(removal).values()
    ('urgent',)

Removal works through *dots*, unique ids of writes. A state stores its live dots and a *causal
context*, the set of all dots it has seen. A dot that is in the context but not in the store has
been removed. Above, the second add survives because the removal had not seen its dot.

The lattices:

- `lattice` defines what every lattice provides.
- `causal` has dots and causal contexts, and `dotstore` the joins that apply the rule above.
- `registers`, `sets`, `counters`, `logs` and `maps` decide the outcome of concurrent writes to each
  type.

What a running node uses:

- `hlc` is the hybrid logical clock that orders writes.
- `cells` has the compact, mutable equivalents of the lattices. Unlike a lattice, a cell must
  receive each operation exactly once.
- `tree` is a tree with concurrent moves, which converges by ordered replay instead of a join.
  `ancestry` keeps its test for cycles fast in a deep tree.
- `text` merges concurrent edits of a text by line, and marks conflicts.

`codec` and `states` are the canonical encodings of values and of lattices: equal ones have equal
bytes. `encoded` reads the values that a lattice stores in that form. `errors` has the exceptions,
`classes` makes attrs classes faster to define and construct, and `memo` caches pure functions.
"""

from crdt import codec, hlc, lattice
from crdt.causal import CausalContext, Dot
from crdt.codec import Value, decode, encode
from crdt.counters import Counter, PNCounter
from crdt.dotstore import CausalLattice, DotFun, DotMap, DotSet, DotStore
from crdt.errors import BirthConflictError, CodecError, CrdtError, StampError
from crdt.hlc import Clock
from crdt.lattice import Lattice, delta, join_all
from crdt.logs import AppendLog
from crdt.maps import GMap, ORMap
from crdt.registers import LWWRegister, MVRegister
from crdt.sets import AWSet, GSet
from crdt.states import decode_state, encode_state
from crdt.tree import MovableTree, Move, MoveKey

__all__ = [
    "AWSet",
    "AppendLog",
    "BirthConflictError",
    "CausalContext",
    "CausalLattice",
    "Clock",
    "CodecError",
    "Counter",
    "CrdtError",
    "Dot",
    "DotFun",
    "DotMap",
    "DotSet",
    "DotStore",
    "GMap",
    "GSet",
    "LWWRegister",
    "Lattice",
    "MVRegister",
    "MovableTree",
    "Move",
    "MoveKey",
    "ORMap",
    "PNCounter",
    "StampError",
    "Value",
    "codec",
    "decode",
    "decode_state",
    "delta",
    "encode",
    "encode_state",
    "hlc",
    "join_all",
    "lattice",
]
