"""
Naming a swarm's hosts, and guarding that list. `mesh.worknode.hosts` has the stored form.

The first list also sets `when_apart=share`, so that a member which ignores the list still keeps to
its share. The majority decides about ordinary work only while the swarm has that value.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import ADMIN
from mesh.core.errors import Denied, Precondition, UsageError
from mesh.core.workers import is_job_session
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.authority import permission_filter
from mesh.features.policy.host_lists import lost_members
from mesh.features.policy.tenants import refuse_limited_token
from mesh.features.policy.when_apart import member_name, warn_of_older_members
from mesh.operations.context import Context
from mesh.replica.transient import lasting_members
from mesh.worknode.host_lists import list_write
from mesh.worknode.hosts import MAJORITY, Host, Hosts, Majority, majority_of, majority_write
from mesh.worknode.names import short_id
from mesh.worknode.task import SHARE, WHEN_APART
from mesh.worknode.tenants import is_swarm, stored_value
from mesh.worknode.view import kind_of

#: The first release that knows the hosts.
FIRST_VERSION: Final = (0, 11)
#: Each host needs a link to most others, and a node keeps links to all of up to 16 members.
HOSTS_MAX: Final = 15
#: The fewest digits of a member's id that name it, as `mesh peers` shows them.
_ID_DIGITS_MIN: Final = 8
_WHEN_APART: Final = (NS_PLAIN, WHEN_APART)


def setting_writes(
    context: Context, swarm: WorknodeId, listed: str | None, beside: Sequence[Write]
) -> list[Write]:
    """
    Return the writes for `--majority-of`.

    *listed* has names or ids between commas. It is empty to remove the list, and None to keep it.
    A `when_apart` among the call's other writes, *beside*, stands.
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
    hosts = _hosts(context, listed) if listed.strip() else None
    # A program states its setting at each start, perhaps on a member that may not change it.
    if _keys(hosts) == _keys(old and old.hosts):
        return []
    _require_admin(context, swarm)
    if old is not None:
        _require_old_majority(context, old.hosts)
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


def _hosts(context: Context, listed: str) -> Hosts:
    named = [_host(context, word.strip()) for word in listed.split(",")]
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


def _host(context: Context, word: str) -> Host:
    def is_meant(key: NodeKey) -> bool:
        is_id = len(word) >= _ID_DIGITS_MIN and key.hex().startswith(word)
        return is_id or member_name(context, key) == word

    found = list(filter(is_meant, lasting_members(context.node.replica.entry_store)))
    if len(found) != 1:
        raise UsageError(
            f"{word!r:.60} names {'several permanent members' if found else 'no permanent member'}",
            hint="separate names or ids by commas; list them: mesh peers",
        )
    return Host.of(member_name(context, found[0]), found[0])


def _warn_of_weaknesses(context: Context, hosts: Hosts) -> None:
    if len(hosts.all) % 2 == 0:
        context.warn(
            f"{hosts.majority} of these {len(hosts.all)} hosts must reach each other, so an even "
            "split stops all work; name one more, which needs no worker"
        )
    harm = (
        "the swarm has plain shares while one of their workers is out of reach, and as hosts "
        "they count as absent for `once` steps"
    )
    warn_of_older_members(context, "the majority", FIRST_VERSION, harm)


def _require_old_majority(context: Context, hosts: Hosts) -> None:
    """Refuse to change *hosts* on a side that lacks their majority, apart from forgotten ones."""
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


# -- the guard ----------------------------------------------------------------------------------


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Keep the list, and the `when_apart` that puts it in force, to a person with ADMIN."""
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
            hint="ask a person who has it",
        )
    refuse_limited_token(context, "change a swarm's majority")
