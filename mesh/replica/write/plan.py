"""
Planning: validates a local session's writes and converts them to operations.

Planning precedes any change, so a request is applied atomically, and an invalid write is reported
to the caller instead of being rejected later by peers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import Final, get_args

from capability import ops
from capability.errors import FormError
from capability.ids import CLASS_OWN, CLASS_SHARED, TRASH, NodeKey, WorknodeId, own_key, worknode_id
from capability.limits import KEY_BYTES_MAX, KILLS_MAX, NAME_BYTES_MAX, POSITION_BYTES_MAX
from capability.ops import NS_CONFIG, NS_PLAIN, Op, WireDot
from capability.values import check_value
from crdt.cells import MULTI, SET, CellKey, Dot, DotCell, dot_entry
from crdt.classes import define, field
from crdt.codec import INT_MAX, Value, encode
from crdt.errors import CodecError
from crdt.hlc import COUNTER_BITS
from crdt.memo import memoized
from mesh.core.errors import BackPressure, Precondition, UsageError
from mesh.core.limits import TEXT_BYTES_MAX, TREE_DEPTH_MAX
from mesh.core.writes import (
    AddToSet,
    Append,
    ClaimTask,
    Create,
    FinishTask,
    Increment,
    Move,
    ReleaseTask,
    RemoveFromSet,
    SetMulti,
    SetRegister,
    Write,
)
from mesh.replica.write.group import Group
from mesh.replica.write.task_ops import Citer, TaskOpPlanner
from mesh.worknode.resumption.pruned import not_found, pruned_error
from mesh.worknode.state.record import STUB
from mesh.worknode.state.store import STATUS, Origin, Store

#: Encoded size of a dot, [r, index], and of an id among the references.
_DOT_BYTES: Final = 7
_REFERENCE_BYTES: Final = 34
#: The names of fields and sessions that are known to be valid. A guess.
_TEXTS_MAX: Final = 1_024


@memoized(_TEXTS_MAX)
def check_text(label: str, text: str, *, bytes_min: int = 1) -> None:
    """Raise UsageError unless *text* is valid and *bytes_min* to `NAME_BYTES_MAX` bytes long."""
    try:
        size = len(text.encode())
    except UnicodeEncodeError as error:
        raise UsageError(f"{label} {text!r:.80} is not valid Unicode text") from error
    if not bytes_min <= size <= NAME_BYTES_MAX:
        raise UsageError(f"{label} {text!r:.80} must be {bytes_min} to {NAME_BYTES_MAX} bytes long")


def _check_size(label: str, value: bytes, bytes_max: int) -> None:
    if len(value) > bytes_max:
        raise UsageError(f"the item's {label} is {len(value)} bytes long; the limit is {bytes_max}")


def _checked_value(name: str, value: Value) -> None:
    try:
        check_value(value)
        size = len(encode(value))
    except (FormError, CodecError, ValueError) as error:
        raise UsageError(f"field {name!r} has an invalid value: {error}") from error
    if size > TEXT_BYTES_MAX:
        raise UsageError(
            f"field {name!r}: a value of {size} bytes is longer than the limit of {TEXT_BYTES_MAX}",
            hint="put long text into a separate document, or attach it as a file",
        )


_FIELDS_OF: Final[dict[type, Callable[[Write], tuple[object, ...]]]] = {
    kind: attrgetter(*kind.__match_args__) for kind in get_args(Write)
}


def size_of(write: Write) -> int:
    """Return how many bytes a write contributes to the size of an entry."""
    return len(encode(_FIELDS_OF[type(write)](write)))


@define
class Planner:
    """Validates the writes of one local request, and converts them to log operations."""

    store: Store
    author: NodeKey
    #: `H16(session, name)`; empty for the node's default session.
    session: bytes = b""
    created: list[WorknodeId] = field(factory=list)
    #: The origins of the items that this request creates.
    fresh: dict[WorknodeId, Origin] = field(factory=dict)
    task_ops: TaskOpPlanner = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.task_ops = TaskOpPlanner(self.store, self.author, self.session)

    def check(self, writes: Sequence[Write]) -> None:
        """
        Validate a request's writes against the current tree, without changing anything.

        Raises:
            UsageError: A name, key, position or value is out of range.
            NotFound: A write names an item that does not exist on this node.
            Precondition: A write moves the root, or moves an item under itself.
            BackPressure: The tree would be deeper than `TREE_DEPTH_MAX`.
        """
        for write in writes:
            match write:
                case SetRegister() | SetMulti() | AddToSet() | RemoveFromSet() | Append():
                    self._check_field(write.node, write.ns, write.name)
                    _checked_value(write.name, write.value)
                case Create():
                    self._check_create(write)
                case Move():
                    self._check_move(write)
                case Increment(amount=amount):
                    self._check_field(write.node, write.ns, write.name)
                    if type(amount) is not int or abs(amount) >= 1 << 63:
                        raise UsageError(f"increment {amount!r} is not an integer below 2**63")
                case ClaimTask() | ReleaseTask() | FinishTask():
                    self._exists(write.node)
                    if isinstance(write, FinishTask):
                        _checked_value("result", write.account)
                    self.task_ops.check(write)

    def draft(self, writes: Sequence[Write]) -> tuple[list[Op | None], int]:
        """
        Convert validated writes to provisional operations, for checking permissions and size.

        A write that changes nothing gets None. The operations omit references to the earlier ones
        that they supersede. An upper limit on the size of those references is returned with them.
        """
        cited: set[Dot] = set()

        def collect(dots: Sequence[Dot]) -> tuple[WireDot, ...]:
            cited.update(dots)
            return ()

        operations = [self.operation(write, collect) for write in writes]
        entries = {dot_entry(at) for at in cited}
        return operations, _DOT_BYTES * (len(cited) + len(writes)) + _REFERENCE_BYTES * len(entries)

    def origin_of(self, node: WorknodeId) -> Origin | None:
        """Return the origin of *node*, which this request may be creating; None if unknown."""
        return self.fresh.get(node) or self.store.origins.get(node)

    def _check_create(self, write: Create) -> None:
        self._exists(write.parent)
        _check_size("position", write.position, POSITION_BYTES_MAX)
        check_text("kind", write.kind)
        if not 0 <= write.schema <= INT_MAX:
            raise UsageError(f"schema version {write.schema} is not in 0 … 2**63 - 1")
        if write.shared_key is not None:
            _check_size("key", write.shared_key, KEY_BYTES_MAX)
        depth = 1
        node = write.parent
        while node != self.store.root:
            depth += 1
            origin = self.origin_of(node)
            if origin is None or depth > TREE_DEPTH_MAX:
                raise BackPressure(
                    f"max_depth_exceeded: the tree is deeper than {TREE_DEPTH_MAX} here",
                    hint="create it nearer to the root, or flatten the tree",
                )
            node = origin.parent
        node, origin = self.identify(write)
        if node in self.store.pruned_keys:
            raise pruned_error(self.store, node)
        if write.kind == STUB:
            raise UsageError(f"only a pruning creates a {STUB}", hint="choose another kind")
        self.fresh[node] = origin

    def _check_move(self, write: Move) -> None:
        node = write.node
        parent = write.parent
        self._exists(node)
        _check_size("position", write.position, POSITION_BYTES_MAX)
        if node == self.store.root:
            raise Precondition("the root item cannot be moved")
        if parent == TRASH:
            return
        self._exists(parent)
        if parent == node or self.store.tree.is_ancestor(node, parent):
            raise Precondition("an item cannot be moved under itself or its own descendants")

    def _check_field(self, node: WorknodeId, ns: int, name: str) -> None:
        self._exists(node)
        check_text("field name", name)
        if not NS_PLAIN <= ns <= NS_CONFIG:
            raise UsageError(f"field {name!r} is in the unknown field namespace {ns}")

    def _exists(self, node: WorknodeId) -> None:
        if not (node in self.fresh or self.store.exists(node)):
            message = f"no item has the id {node.hex()[:8]}…"
            raise not_found(self.store, message, "run `mesh list` to see the items")

    def identify(self, write: Create) -> tuple[WorknodeId, Origin]:
        """Return the id and origin of the item that a write creates."""
        if write.shared_key is not None:
            origin = Origin(write.parent, CLASS_SHARED, write.shared_key)
        else:
            assert write.nonce is not None, "a create has a shared key or a nonce"
            origin = Origin(write.parent, CLASS_OWN, own_key(self.author, write.nonce))
        return worknode_id(origin.parent, origin.key_class, origin.key), origin

    def operation(self, write: Write, cite: Citer, hlc: int = 0) -> Op | None:
        """Convert a validated write to an operation of an entry dated *hlc*; None if no-op."""
        if isinstance(write, SetRegister):
            at_ms = write.at_ms
            age = 0 if at_ms is None else max(0, hlc - (max(0, at_ms) << COUNTER_BITS))
            if (write.ns, write.name) == STATUS:
                return self.task_ops.status_write(write, cite, age)
            payload = ops.Register(write.ns, write.name, write.value)
            return Op(ops.OP_REGISTER, age, write.node, (), payload)
        match write:
            case Create():
                return self._create(write)
            case ClaimTask() | ReleaseTask() | FinishTask():
                return self.task_ops.operation(write, cite)
            case Move(node=node, parent=parent, position=position):
                return Op(ops.OP_MOVE, 0, node, (), ops.Move(parent, position))
            case _:
                return self._of_field(write, cite)

    def _of_field(
        self,
        write: SetMulti | AddToSet | RemoveFromSet | Increment | Append,
        cite: Citer,
    ) -> Op | None:
        match write:
            case SetMulti(node=node, ns=ns, name=name, value=value):
                kills = cite([at for at, _ in self._live(node, (ns, name, MULTI))])
                return Op(ops.OP_MULTI_VALUE, 0, node, (), ops.MultiValue(ns, name, value, kills))
            case AddToSet(node=node, ns=ns, name=name, value=value):
                kills = cite(self._live_of(node, (ns, name, SET), value))
                return Op(ops.OP_ADD, 0, node, (), ops.SetAdd(ns, name, value, kills))
            case RemoveFromSet(node=node, ns=ns, name=name, value=value):
                live = self._live_of(node, (ns, name, SET), value)
                if not live:
                    return None
                return Op(ops.OP_REMOVE, 0, node, (), ops.SetRemove(ns, name, cite(live)))
            case Increment(node=node, ns=ns, name=name, amount=amount):
                return Op(ops.OP_INCREMENT, 0, node, (), ops.Increment(ns, name, amount))
            case Append(node=node, ns=ns, name=name, value=value):
                return Op(ops.OP_APPEND, 0, node, (), ops.Append(ns, name, value))

    def operations(self, write: Write, drafted: Op | None, group: Group) -> Iterator[Op]:
        """
        Yield the log operations for a validated write, and its result of `draft`.

        The caller must add each to the open batch *group* before taking the next.
        """
        if drafted is not None and self._is_final(write, drafted):
            yield drafted
        elif (op := self.operation(write, group.cite, group.facts.hlc)) is not None:
            yield op

    def _is_final(self, write: Write, drafted: Op) -> bool:
        """Whether neither the entry's timestamp nor an earlier operation can change a draft."""
        if isinstance(write, SetRegister):
            return write.at_ms is None and (write.ns, write.name) != STATUS
        if isinstance(write, Create):
            return not self.store.exists(drafted.node)
        return isinstance(write, Append | Increment)

    def _create(self, write: Create) -> Op | None:
        node, origin = self.identify(write)
        self.created.append(node)
        if self.store.exists(node):
            return None
        payload = ops.Create(
            origin.parent,
            origin.key_class,
            origin.key,
            write.kind,
            write.schema,
            ops.MODE_CONSENSUS if write.is_exclusive else ops.MODE_AP,
            write.position,
        )
        return Op(ops.OP_CREATE, 0, node, (), payload)

    def _live(self, node: WorknodeId, key: CellKey) -> list[tuple[Dot, Value]]:
        cell = self.store.cell(node, key)
        if not isinstance(cell, DotCell):
            return []
        # Oldest first. Dots beyond one operation's limit are left for a later operation.
        return [(at, value) for at, (_, value) in sorted(cell.dots.items())][:KILLS_MAX]

    def _live_of(self, node: WorknodeId, key: CellKey, value: Value) -> list[Dot]:
        # Compare encodings, because True == 1 in Python.
        encoded = encode(value)
        return [at for at, member in self._live(node, key) if encode(member) == encoded]
