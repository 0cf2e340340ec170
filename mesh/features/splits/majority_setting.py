"""
Naming a swarm's hosts, and guarding that list. `mesh.worknode.swarms.hosts` has the stored form.

The first list also sets `when_apart=share`, so that a member which ignores the list still keeps to
its share. The majority decides about ordinary work only while the swarm has that value.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import ADMIN
from mesh.core.errors import Conflict, Denied, Precondition, UsageError
from mesh.core.inputs import Barrier, Quorum
from mesh.core.workers import is_job_session
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.authority import permission_filter, refuse_limited_token, require_reader
from mesh.features.splits.host_lists import lost_members
from mesh.features.splits.when_apart import member_name
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.transient import lasting_members
from mesh.worknode.backlog.task import SHARE, WHEN_APART
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import short_id
from mesh.worknode.swarms.hosts import MAJORITY, Host, Hosts, Majority, majority_of, majority_write
from mesh.worknode.swarms.tenants import is_swarm, stored_value
from mesh.worknode.tickets.host_lists import list_write

#: Each host needs a link to most others, and a node keeps links to all of up to 16 members.
HOSTS_MAX: Final = 15
#: The fewest digits of a member's id that name it, as `mesh peers` shows them.
_ID_DIGITS_MIN: Final = 8
_WHEN_APART: Final = (NS_PLAIN, WHEN_APART)


async def setting_writes(
    context: Context, swarm: WorknodeId, listed: str | None, beside: Sequence[Write]
) -> list[Write]:
    """
    Return the writes for `--majority-of`.

    *listed* has names or ids between commas. It is empty to remove the list, and None to keep it.
    If the call's other writes, *beside*, set `when_apart`, that value is kept.
    """
    if listed is None:
        return []
    replica = context.node.replica
    if not is_swarm(replica.store, swarm):
        raise UsageError(
            f"{short_id(replica, swarm)} is a {kind_of(replica.store, swarm)}, and only a swarm "
            "can have hosts",
            hint="create one: mesh create TITLE --kind swarm",
        )
    old = majority_of(replica.store, swarm)
    hosts = _hosts(context, listed, old.hosts.all if old else ()) if listed.strip() else None
    # A program states its setting at each start, perhaps on a member without ADMIN. So an unchanged
    # list needs no permission.
    if _keys(hosts) == _keys(old and old.hosts):
        return []
    _require_admin(context, swarm)
    for key in hosts.among(replica.entry_store.ledger.members()) if hosts else ():
        require_reader(context, key, swarm, "a host")
    if old is not None:
        await _require_old_majority(context, old.hosts)
        if majority_of(replica.store, swarm) != old:
            raise Conflict(
                "another member has just changed the list of hosts",
                hint=f"see the new list: mesh show {short_id(replica, swarm)}",
            )
    names_when_apart = any(
        isinstance(it, SetRegister) and (it.node, it.ns, it.name) == (swarm, *_WHEN_APART)
        for it in beside
    )
    is_shared = stored_value(replica.store, swarm, _WHEN_APART) == SHARE
    owes_share = old is not None and old.has_set_share and is_shared and not names_when_apart
    if hosts is None:
        taken_back = [SetRegister(swarm, *_WHEN_APART, None)] if owes_share else []
        return [majority_write(swarm, None), *taken_back]
    _warn_of_weaknesses(context, hosts)
    sets_share = old is None and not is_shared and not names_when_apart
    shared = [SetRegister(swarm, *_WHEN_APART, SHARE)] if sets_share else []
    return [*with_hosts(swarm, Majority(hosts, sets_share or owes_share)), *shared]


def with_hosts(swarm: WorknodeId, majority: Majority) -> list[Write]:
    """Return the writes that store a new list. No list is written in any other way."""
    return [majority_write(swarm, majority), list_write(swarm, majority.hosts)]


def _keys(hosts: Hosts | None) -> set[bytes]:
    return set() if hosts is None else {host.key_start for host in hosts.all}


def _hosts(context: Context, listed: str, present: Sequence[Host]) -> Hosts:
    named = [_host(context, word.strip(), present) for word in listed.split(",")]
    for host in named:
        if named.count(host) > 1:
            raise UsageError(
                f"the list names {host.name} twice", hint="name each host once, as in a,b,c"
            )
    if len(named) > HOSTS_MAX:
        raise UsageError(
            f"the list has {len(named)} hosts, and the most is {HOSTS_MAX}",
            hint="name three or five; other machines can work without being hosts",
        )
    return Hosts(tuple(named))


def _host(context: Context, word: str, present: Sequence[Host]) -> Host:
    """
    Return the member that *word* names.

    A program states its list at each start. So the name of a *present* host stays valid when that
    host has left, or when a second member has its name.
    """

    def is_meant(host: Host) -> bool:
        digits = host.key_start.hex()
        is_id = len(word) >= _ID_DIGITS_MIN and digits.startswith(word[: len(digits)])
        return is_id or host.name == word

    keys = lasting_members(context.node.replica.entry_store)
    members = {key: Host.of(member_name(context, key), key) for key in keys}
    found = {key: host for key, host in members.items() if is_meant(host)}
    lost = lost_members(context.node)
    candidates = [host for key, host in found.items() if key not in lost] or [*found.values()]
    if len(candidates) == 1:
        return candidates[0]
    if len(kept := list(filter(is_meant, present))) == 1:
        if candidates:
            old_id = kept[0].key_start.hex()[:_ID_DIGITS_MIN]
            context.warn(
                f"several members are named {word!r:.60}, and {old_id} stays the host; to replace "
                f"it, first run: mesh forget {old_id} --everywhere"
            )
        return kept[0]
    raise UsageError(
        f"{word!r:.60} names {'several permanent members' if found else 'no permanent member'}",
        hint="separate names or ids by commas; list them: mesh peers",
    )


def _warn_of_weaknesses(context: Context, hosts: Hosts) -> None:
    if len(hosts.all) % 2 == 0:
        context.warn(
            f"{hosts.majority} of these {len(hosts.all)} hosts must reach each other, so an even "
            "split stops all work; name one more, which needs no worker"
        )


async def _require_old_majority(context: Context, hosts: Hosts) -> None:
    """Refuse to change *hosts* on a side without their majority. Forgotten hosts are ignored."""
    node = context.node
    linked = hosts.among([node.node_key, *node.hellos()])
    missing = hosts.besides([*linked, *lost_members(node)])
    if missing and len(missing) >= len(linked):
        raise Precondition(
            f"this machine has no link to {', '.join(host.name for host in missing)}, which may be "
            "working with the present list of hosts",
            hint="change the list on their side; or for each host that will never return, first "
            f"run: mesh forget {missing[0].key_start.hex()[:8]} --everywhere",
        )
    if not await _do_hosts_answer(node, linked, needed=(len(linked) + len(missing)) // 2 + 1):
        raise Precondition(
            "too few of the present hosts have answered, as when a split has just begun",
            hint="try again, and see which hosts are missing: mesh status",
        )


async def _do_hosts_answer(node: Node, linked: frozenset[NodeKey], *, needed: int) -> bool:
    """Whether *needed* hosts answer now. A link alone proves nothing for seconds after a cut."""
    asked = linked - {node.node_key}
    quorum = Quorum(needed - len(linked - asked), tuple(sorted(asked)))
    if quorum.needed <= 0:
        return True
    has_passed = await node.request(partial(Barrier, quorums=(quorum,)))
    await node.settled()
    return has_passed is True


# -- the guard ----------------------------------------------------------------------------------


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Require a person with ADMIN to change the list, or the `when_apart` that puts it in force."""
    for write in writes:
        if isinstance(write, SetRegister) and _changes_majority(context, write):
            _require_admin(context, write.node)
    return ()


def _changes_majority(context: Context, write: SetRegister) -> bool:
    store = context.node.replica.store
    if (write.ns, write.name) != _WHEN_APART:
        return (write.ns, write.name) == MAJORITY
    is_shared = stored_value(store, write.node, _WHEN_APART) == SHARE
    return majority_of(store, write.node) is not None and is_shared != (write.value == SHARE)


def _require_admin(context: Context, swarm: WorknodeId) -> None:
    if is_job_session(context.session):
        raise Denied(
            "a worker's command cannot change a swarm's majority", hint="ask a person: mesh ask"
        )
    if not permission_filter(context, ADMIN)(swarm):
        raise Denied(
            f"to change the majority of {short_id(context.node.replica, swarm)}, you need the "
            "permission ADMIN on it",
            hint=context.node.replica.writer.session_grants.grant_hint(role="root"),
        )
    refuse_limited_token(context, "change a swarm's majority")
