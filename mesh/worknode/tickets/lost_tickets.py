"""
Call tickets that may have been lost, with a host's disk or with hosts that were forgotten.

The absence of a ticket then proves nothing. Asking about each call would bury a person in
questions, so the loss is noted once, on the item whose hosts have lost the tickets. The `once`
calls of older tasks below it wait, until a person has ended those that were paid and lets the rest
go on.

What an older task creates again has the same id as before, and may have been paid too. So a task
counts as older if it is derived from one that is.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.hlc import milliseconds
from mesh.core.writes import SetRegister
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.reading import Readable
from mesh.worknode.state.store import Store
from mesh.worknode.tickets.counterparts import derivation
from mesh.worknode.tickets.host_lists import origins, was_settled_before

#: On the root or a swarm: the time of the latest loss, in ms.
_LOST: Final = (NS_PLAIN, "_tickets_lost")
#: On any item: the calls below it go on despite each loss up to this time.
_RESUMED: Final = (NS_PLAIN, "_once_resumed")


class Loss(NamedTuple):
    """The hosts of *item* may lack tickets from before *at_ms*."""

    item: WorknodeId
    at_ms: int


def loss_write(loss: Loss) -> SetRegister:
    return SetRegister(loss.item, *_LOST, loss.at_ms)


def resumption_write(item: WorknodeId, at_ms: int) -> SetRegister:
    return SetRegister(item, *_RESUMED, at_ms)


def lost_ms(store: Store, item: WorknodeId) -> int:
    """Return the time of the loss that is noted on *item* itself; 0 without one."""
    return _time(store, item, _LOST)


def loss_for(replica: Readable, address: WorknodeId) -> Loss | None:
    """Return the loss for which a task's `once` calls must wait."""
    store = replica.store
    below: list[WorknodeId] = []
    for item in origins(store, address):
        at_ms = lost_ms(store, item)
        if at_ms and _is_at_risk(store, address, at_ms):
            has_own_hosts = any(was_settled_before(replica, it, at_ms) for it in below)
            if not has_own_hosts:
                return Loss(item, at_ms)
        below.append(item)
    return None


def _is_at_risk(store: Store, address: WorknodeId, at_ms: int) -> bool:
    above = {*lineage(store, address), *origins(store, address)}
    if any(_time(store, item, _RESUMED) >= at_ms for item in above):
        return False
    creations = filter(None, map(store.creation, derivation(store, address)))
    return any(milliseconds(creation.hlc) < at_ms for _, creation in creations)


def _time(store: Store, item: WorknodeId, register: tuple[int, str]) -> int:
    value = store.value(item, *register)
    return value if type(value) is int else 0
