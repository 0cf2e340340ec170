"""The allowances and usage limits of all machines. Each node copies its own to its profile."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypedDict

from capability.ids import NodeKey
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.storage import login_usage
from mesh.storage.login_usage import LoginUsage
from mesh.worknode.syntax.text import iso
from mesh.worknode.system.node_profile import has_left

_FIELD: Final = "_login_usage"
#: The most logins that one machine publishes, so that they fit in one field.
LOGINS_MAX: Final = 4
#: Running agents report with every request, so a node publishes their numbers only this often.
REPUBLISH_S: Final = 300


class AllowanceView(TypedDict):
    """One window of a subscription, from an agent on `machine`. `at` is the time of the report."""

    machine: str
    agent: str
    name: str
    used_percent: float
    resets_at: str | None
    at: str


class UsageLimit(TypedDict):
    """The last time that a provider's usage limit has refused a run of `agent` on `machine`."""

    machine: str
    agent: str
    at: str


class Subscriptions(TypedDict):
    """The allowances that have not been reset since their reports, and a period's usage limits."""

    allowances: list[AllowanceView]
    usage_limits: list[UsageLimit]


def _of(node: Node, author: NodeKey) -> list[LoginUsage]:
    if author == node.node_key:
        return login_usage.read_all(node.home.path)[:LOGINS_MAX]
    return _published(node, author)


def _published(node: Node, author: NodeKey) -> list[LoginUsage]:
    rows = profile_field(node.replica, author, _FIELD)
    listed = rows[:LOGINS_MAX] if isinstance(rows, list) else []
    return list(filter(None, map(login_usage.from_rows, listed)))


async def publish(node: Node) -> None:
    """Tell the other nodes what this machine's agents have reported, if that is due."""
    if not (own := _of(node, node.node_key)):
        return
    published = _published(node, node.node_key)
    age_s = node.now().wall_ms / 1_000 - max((it.reported_s for it in published), default=0)
    if own != published and abs(age_s) >= REPUBLISH_S:
        rows = list(map(login_usage.as_rows, own))
        await node.submit(profile_writes(node.replica, _FIELD, rows, node_name=node.name))


def subscriptions(context: Context, since_ms: int, until_ms: int) -> Subscriptions:
    found: Subscriptions = {"allowances": [], "usage_limits": []}
    now_s = context.node.now().wall_ms / 1_000
    for machine, usage in _logins(context):
        found["allowances"] += [
            {
                "machine": machine,
                "agent": usage.agent,
                "name": it.name,
                "used_percent": it.used_percent,
                "resets_at": _time(it.resets_at_s) if it.resets_at_s else None,
                "at": _time(it.reported_s),
            }
            for it in usage.allowances
            if now_s < it.holds_until_s
        ]
        if usage.limited_s and since_ms <= 1_000 * usage.limited_s <= until_ms:
            at = _time(usage.limited_s)
            found["usage_limits"].append({"machine": machine, "agent": usage.agent, "at": at})
    return found


def _logins(context: Context) -> Iterator[tuple[str, LoginUsage]]:
    """Yield each login with its machine's name. A subtree's token sees none."""
    node = context.node
    store = node.replica.store
    for author in publishers(node, _FIELD) if context.can_see(store.root) else ():
        if not has_left(store, author):
            machine = context.labels()(author) or author.hex()[:8]
            yield from ((machine, usage) for usage in _of(node, author))


def _time(at_s: float) -> str:
    return iso(round(1_000 * at_s))
