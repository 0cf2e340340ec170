"""Setting and showing rates. `starts` does the counting."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final, NotRequired, TypedDict

from capability.ids import WorknodeId
from mesh.core.errors import Unavailable, UsageError
from mesh.core.writes import SetRegister
from mesh.features.policy.starts import RATE, Rate, Starts, rates_on, stored_rate
from mesh.operations import provisional
from mesh.operations.args import BudgetRateArgs
from mesh.operations.context import Context
from mesh.operations.periods import refuse_months
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.swarms.tenants import TENANT_RATE, require_tenants, tenancy_of
from mesh.worknode.syntax.text import from_json, parse_duration

#: Each start within a rate's period takes about 300 bytes of memory.
STARTS_MAX: Final = 1_000_000
_OFF: Final = "off"
_FORM: Final = re.compile(r"([0-9]{1,20})\s*/\s*(.+)")
_UNITS_S: Final = {"d": 86_400, "h": 3_600, "m": 60, "s": 1}


class RateView(TypedDict):
    """A rate, as text and as numbers, and the starts within its current period."""

    of: WorknodeRef
    rate: str
    starts: int
    period_s: int
    used: int
    #: Present on the rate that a swarm gives each tenant. Such a view counts no starts.
    each_tenant: NotRequired[bool]


def parse_rate(text: str) -> tuple[int, int] | None:
    """Return the starts and the seconds of `100/1m` or `100/minute`; None for `off`."""
    if text.strip().lower() == _OFF:
        return None
    starts = 0
    period_s = 0
    # A fraction of a second would be dropped, which would raise the rate.
    if (found := _FORM.fullmatch(text.strip())) and "." not in text:
        starts = int(found[1])
        period = found[2]
        with suppress(UsageError):
            period_s = parse_duration(period if period[0].isdigit() else f"1{period}")
    if not period_s:
        raise UsageError(
            f"{text!r:.60} is not a rate",
            hint="write starts per period in whole numbers, such as 100/1m or 5/2s; or off",
        )
    if not 1 <= starts <= STARTS_MAX:
        raise UsageError(
            f"a rate allows 1 to {STARTS_MAX:,} starts, got {starts:,}",
            hint="use a shorter period" if starts else "to start nothing: mesh pause ITEM",
        )
    return starts, period_s


def rate_text(rate: Rate) -> str:
    unit = next(unit for unit, unit_s in _UNITS_S.items() if rate.period_s % unit_s == 0)
    return f"{rate.starts}/{rate.period_s // _UNITS_S[unit]}{unit}"


async def rate(context: Context, args: BudgetRateArgs) -> list[RateView]:
    """Set or remove the rate of a subtree, and return the rates that then apply to it."""
    subtree = resolve(context.node.replica, args["node"])
    parsed = parse_rate(args["rate"])
    refuse_months(args["rate"])
    wanted = None if parsed is None else Rate(subtree, *parsed)
    if args["each_tenant"]:
        require_tenants(context.node.replica, subtree)
    register = TENANT_RATE if args["each_tenant"] else RATE
    # A program sets its rate at each start.
    if wanted != stored_rate(context.node.replica.store, subtree, register):
        stored = wanted and {"starts": wanted.starts, "period_s": wanted.period_s}
        await context.submit([SetRegister(subtree, *register, from_json(stored))])
    # The rate is set, so a long wait for its starts must not fail the call.
    with suppress(Unavailable):
        return await provisional.exactly(context, lambda: rate_views(context, subtree))
    return rate_views(context, subtree)


def rate_views(context: Context, item: WorknodeId) -> list[RateView]:
    """Return the rates of an item and its ancestors, nearest first, then that of its tenants."""
    store = context.node.replica.store
    views = [
        _view(context, found, Starts.of(context.node).count(found))
        for found in rates_on(store, item)
        if context.can_see(found.subtree)
    ]
    if (each := stored_rate(store, item, TENANT_RATE)) and tenancy_of(store, item):
        views.append({**_view(context, each, 0), "each_tenant": True})
    return views


def _view(context: Context, rate: Rate, used: int) -> RateView:
    return RateView(
        of=reference(context.node.replica, rate.subtree),
        rate=rate_text(rate),
        starts=rate.starts,
        period_s=rate.period_s,
        used=used,
    )
