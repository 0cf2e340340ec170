"""Operations on budgets and usage. `spending` does the accounting."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, Literal, NotRequired, TypedDict

from attrs import evolve

from capability.ids import WorknodeId
from capability.permissions import PLAN, WRITE
from mesh.core.errors import Denied, Precondition, Unavailable, UsageError
from mesh.core.workers import is_job_session
from mesh.features.agents.attempts import listed_runs
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.prices import estimate_micros
from mesh.features.agents.usage import (
    MICROS_PER_USD,
    Reported,
    Usage,
    correction_write,
    report_write,
    reports_of,
    runs_of,
    total_usage,
)
from mesh.features.budgets import budget_registers
from mesh.features.budgets.budget_registers import PERIOD, Settings, TenantSettings
from mesh.features.budgets.budget_shares import Share
from mesh.features.budgets.charges import Unreported, failed_without_usage, room_at_ms
from mesh.features.budgets.pruned_spending import Amounts
from mesh.features.budgets.running_totals import RunningTotals
from mesh.features.budgets.spending import (
    UNITS,
    WARNING_SHARE,
    Budget,
    Spending,
    budget_of,
    hard_budgets,
    has_budget,
    is_hard,
    spending_on,
    tenant_budget_of,
)
from mesh.node.route_problems import route_problems
from mesh.operations import provisional
from mesh.operations.args import (
    BudgetRemoveArgs,
    BudgetSetArgs,
    BudgetShowArgs,
    UsageCorrectArgs,
    UsageRecordArgs,
    WorkerMeterArgs,
)
from mesh.operations.arguments import check
from mesh.operations.attempt_scope import AttemptToken
from mesh.operations.context import Context
from mesh.operations.periods import refuse_months
from mesh.operations.specs import OPERATIONS
from mesh.operations.specs.policy import RUNG, USD_MAX
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.operations.token_scope import is_within
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.task_families import charged_items
from mesh.worknode.lookup.names import (
    WorknodeRef,
    ancestors_of,
    is_archived,
    reference,
    short_id,
    title_of,
)
from mesh.worknode.swarms.tenants import require_tenants, swarm_of, tenancy_of
from mesh.worknode.syntax.text import iso, parse_duration
from mesh.worknode.system.node_profile import MemberRef

_PERIODS_S: Final = {"hour": 3_600, "day": 86_400, "week": 604_800, "month": 2_592_000}
_ALL_TIME: Final = "total"


class BudgetAmounts(TypedDict):
    """Agent runs, LLM tokens and dollars: a budget's limits (None: unlimited) or its use."""

    runs: int | None
    tokens: int | None
    cost_usd: float | None


class ShareView(MemberRef):
    """What a hard budget sets aside for a machine that is out of reach, and how to free it."""

    amounts: BudgetAmounts
    since: str
    lapses: str | None
    hint: str


class BudgetView(TypedDict):
    """A spending budget and its use in the last `period_s` seconds (None: all time)."""

    of: WorknodeRef
    period_s: int | None
    limits: BudgetAmounts
    used: BudgetAmounts
    unpriced_runs: int
    percent: int
    state: Literal["ok", "warning", "exhausted"]
    #: Present on the budget that a swarm gives each tenant. Such a view shows no usage.
    each_tenant: NotRequired[bool]
    #: The cost with estimates and running totals, which is what the budget counts.
    estimated_cost_usd: NotRequired[float]
    #: Only in `budget show`, and if there are any: the runs that failed and reported nothing.
    failed_without_usage: NotRequired[Unreported]
    #: Only a hard budget has these.
    hard: NotRequired[bool]
    out_of_reach: NotRequired[list[ShareView]]
    per_task_usd: NotRequired[float | None]
    #: When it has room again, if it is exhausted and that is known.
    resumes_at: NotRequired[str | None]
    #: Present if time does not help, because each task that is left has used a whole limit.
    waits_for_person: NotRequired[WorknodeRef]


class RecordedUsage(WorknodeRef):
    """A task, and the LLM tokens, cost and time recorded for one attempt at it."""

    attempt: int
    usage: Usage


async def set_(context: Context, args: BudgetSetArgs) -> BudgetView:
    """Set the limits on agent runs, LLM tokens and cost for the tasks in a subtree."""
    subtree = resolve(context.node.replica, args["node"])
    store = context.node.replica.store
    if args["each_tenant"]:
        return await _set_for_tenants(context, subtree, args)
    # A tenant's first budget of its own is an edit of the one that it has from its swarm.
    swarm = swarm_of(store, subtree)
    inherited = None if swarm is None else tenant_budget_of(store, swarm)
    period_s = _PERIODS_S["day"] if inherited is None else inherited.period_s
    if inherited is not None and inherited.is_hard and not args["hard"]:
        raise Precondition(
            f"the swarm of {short_id(context.node.replica, subtree)} gives each tenant a hard "
            "budget, so a tenant's own budget is hard too",
            hint="omit --no-hard, or set the swarm's budget with --each-tenant --no-hard",
        )
    kept, named = _edit(context, budget_of(store, subtree), args, period_s)
    if args["hard"]:
        writes = budget_registers.edit_writes(store, subtree, kept, named)
        writes += budget_registers.per_task_writes(store, subtree, _limit_micros(args["per_task"]))
    else:
        writes = budget_registers.soft_writes(store, subtree, {**kept, **named})
    await context.submit(writes)
    # The budget is set, so a long wait for its spending must not fail the call.
    with suppress(Unavailable):
        await provisional.exactly(context, lambda: spending_on(context.node, subtree))
    _warn_of_unknown_cost(context, subtree)
    return budgets_on(context, subtree)[0]


def _edit(
    context: Context, before: Budget | None, args: BudgetSetArgs, default_period_s: int | None
) -> tuple[Settings, Settings]:
    """Return the settings that the new budget keeps, and those that it names."""
    base = before or Budget(default_period_s)
    if not args["hard"]:
        _check_ordinary(context, base, args)
    limits = Budget(None, args["runs"], args["tokens"], _limit_micros(args["cost"])).limits
    if not limits and not base.limits:
        raise UsageError("the budget has no limit", hint="add --cost, --tokens or --runs")
    refuse_months(args["per"] or "")
    kept = {PERIOD: base.period_s, **dict.fromkeys(UNITS), **base.limits}
    named = {**limits, **({} if args["per"] is None else {PERIOD: _period_s(args["per"])})}
    return kept, named


def _check_ordinary(context: Context, before: Budget, args: BudgetSetArgs) -> None:
    """Raise if the caller may not replace *before* by a budget that stops no run."""
    per_task = before.per_task_micros if args["per_task"] is None else args["per_task"]
    if per_task:
        raise UsageError(
            "--per-task stops runs, so it needs a hard budget",
            hint="omit --no-hard, or remove that limit with --per-task 0",
        )
    # A browser may set a budget, but not remove it. The guard on writes checks all other callers.
    token = context.token
    if before.is_hard and token is not None and not token.allows(OPERATIONS["budget_remove"], {}):
        raise Denied(
            "this token may not remove a budget, so it cannot make a hard one ordinary",
            hint="run on a member's machine: mesh budget set ITEM --no-hard",
        )


async def _set_for_tenants(context: Context, swarm: WorknodeId, args: BudgetSetArgs) -> BudgetView:
    require_tenants(context.node.replica, swarm)
    store = context.node.replica.store
    before = tenant_budget_of(store, swarm)
    kept, named = _edit(context, before, args, _PERIODS_S["day"])
    if (per_task := _limit_micros(args["per_task"])) is None:
        per_task = before.per_task_micros if before else 0
    counts_children = args["per_task"] is not None or bool(before and before.counts_children)
    wanted = TenantSettings({**kept, **named}, args["hard"], per_task, counts_children)
    # A program states its budget at each start, so write only a change.
    if wanted != budget_registers.tenant_settings_of(store, swarm):
        await context.submit([budget_registers.tenant_write(swarm, wanted)])
    budget = evolve(Budget.of(wanted.settings), is_hard=wanted.is_hard, per_task_micros=per_task)
    return _view_for_tenants(context, swarm, budget)


def _view_for_tenants(context: Context, swarm: WorknodeId, budget: Budget) -> BudgetView:
    return {**_view(context, Spending(swarm, budget, Amounts())), "each_tenant": True}


def _of_each_tenant(context: Context, item: WorknodeId) -> list[BudgetView]:
    store = context.node.replica.store
    budget = tenant_budget_of(store, item) if tenancy_of(store, item) else None
    if budget is None or not context.can_see(item):
        return []
    return [_view_for_tenants(context, item, budget)]


def _period_s(text: str) -> int | None:
    if text == _ALL_TIME:
        return None
    hint = f"use {', '.join(_PERIODS_S)}, {_ALL_TIME}, or a duration such as 8h"
    try:
        seconds = _PERIODS_S.get(text) or parse_duration(text)
    except UsageError:
        seconds = 0
    if not seconds:
        raise UsageError(f"{text!r:.60} is not a valid budget period", hint=hint)
    return seconds


def _limit_micros(usd: float | None) -> int | None:
    if usd and usd * MICROS_PER_USD < 1:
        raise UsageError(
            f"a budget of ${usd:g} is less than the smallest amount that is counted",
            hint=f"use 0, or at least {1 / MICROS_PER_USD:f}",
        )
    return _micros(usd)


def _micros(usd: float | None) -> int | None:
    return None if usd is None else round(usd * MICROS_PER_USD)


async def remove(context: Context, args: BudgetRemoveArgs) -> WorknodeRef:
    """Remove the budget of a subtree."""
    replica = context.node.replica
    subtree = resolve(replica, args["node"])
    store = replica.store
    if args["each_tenant"]:
        is_set = budget_registers.tenant_settings_of(store, subtree) is not None
        writes = [budget_registers.tenant_write(subtree, None)]
        lacking = "budget for each tenant"
    else:
        is_set = budget_registers.settings_of(store, subtree) is not None
        writes = budget_registers.removal_writes(store, subtree)
        lacking = "budget of its own" if budget_of(store, subtree) else "budget"
    if not is_set:
        raise Precondition(
            f"{short_id(replica, subtree)} has no {lacking}",
            hint="list the budgets: mesh budget show",
        )
    await context.submit(writes)
    return reference(replica, subtree)


async def show(context: Context, args: BudgetShowArgs) -> list[BudgetView]:
    """
    Return the spending budgets that apply to an item or, without an item, all budgets.

    Listing all of them costs O(unfinished items).
    """
    if args["node"]:
        item = resolve(context.node.replica, args["node"])
        own = [_whole_view(context, it) for it in _visible_spending(context, item)]
        return [*own, *_of_each_tenant(context, item)]
    store = context.node.replica.store
    slices = TimeSlices(context.node)
    budgets: list[BudgetView] = []
    # A finished task's budget still holds back its open subtasks.
    candidates = set(store.unfinished())
    for parent in {store.parent(item) for item in candidates} - candidates:
        candidates.update(() if parent is None else (parent, *ancestors_of(store, parent)))
    await refresh_backlog(context.node, slices)
    for subtree in sorted(candidates):
        if (row := context.node.tasks.indexed_row(subtree)) and not row.has_budget:
            continue
        if budget_registers.settings_of(store, subtree) and not is_archived(store, subtree):
            budgets += (_whole_view(context, it) for it in _visible_spending(context, subtree)[:1])
        await slices.next()
    for swarm in context.node.tasks.containers.with_tenants():
        budgets += _of_each_tenant(context, swarm)
    return budgets


def _whole_view(context: Context, spending: Spending) -> BudgetView:
    """Add what is too costly for the view of each task: O(runs of the period without usage)."""
    view = _view(context, spending)
    budget = spending.budget
    limits_usage = budget.cost_micros is not None or budget.tokens is not None
    if limits_usage and (unreported := failed_without_usage(context.node, spending)):
        view["failed_without_usage"] = unreported
    return view


def budgets_on(context: Context, worknode_id: WorknodeId) -> list[BudgetView]:
    """Return the spending budgets set on an item and its ancestors, nearest first."""
    return [_view(context, spending) for spending in _visible_spending(context, worknode_id)]


def _visible_spending(context: Context, worknode_id: WorknodeId) -> list[Spending]:
    return [
        spending
        for spending in spending_on(context.node, worknode_id)
        if context.can_see(spending.subtree)
    ]


def hard_budgets_around(context: Context, root: WorknodeId) -> list[BudgetView]:
    """Return the hard budgets above and below *root*, except those of the tenants below it."""
    store = context.node.replica.store
    backlog = context.node.tasks
    items = hard_budgets(context.node)
    own = backlog.containers.tenant_of(root)
    if own is not None and own not in items and (it := budget_of(store, own)) and it.is_hard:
        items.append(own)
    return [
        budgets_on(context, item)[0]
        for item in filter(context.can_see, items)
        if is_within(store, root, item)
        or (is_within(store, item, root) and backlog.containers.tenant_of(item) == own)
    ]


def _amounts(by_unit: Mapping[str, int]) -> BudgetAmounts:
    runs, tokens, micros = map(by_unit.get, UNITS)
    return {
        "runs": runs,
        "tokens": tokens,
        "cost_usd": None if micros is None else micros / MICROS_PER_USD,
    }


def reported_fraction(context: Context, spending: Spending) -> float:
    """
    Return the fraction of a budget that views report as taken.

    A stopped node hears no machine, so it may set all that is left aside for them. That limits its
    own claims, but says nothing about the budget.
    """
    return spending.taken() if context.is_running else spending.share


def _view(context: Context, spending: Spending) -> BudgetView:
    budget = spending.budget
    used = spending.used
    taken = reported_fraction(context, spending)
    view: BudgetView = {
        "of": reference(context.node.replica, spending.subtree),
        "period_s": budget.period_s,
        "limits": _amounts(budget.limits),
        "used": _amounts({**used.by_unit(), "cost_micros": used.cost_micros}),
        "unpriced_runs": spending.unpriced_runs,
        "percent": _percent(spending),
        "state": "exhausted" if taken >= 1 else "warning" if taken >= WARNING_SHARE else "ok",
    }
    if budget.is_hard or used.estimated_micros:
        view["estimated_cost_usd"] = used.by_unit()["cost_micros"] / MICROS_PER_USD
    if budget.is_hard:
        view["hard"] = True
        view["out_of_reach"] = [share_view(context, budget, share) for share in spending.shares]
        view["per_task_usd"] = budget.per_task_micros / MICROS_PER_USD or None
        room_ms = room_at_ms(context.node, spending)
        view["resumes_at"] = None if room_ms is None else iso(room_ms)
    return view


def share_view(context: Context, budget: Budget, share: Share) -> ShareView:
    name = context.labels()(share.member)
    prefix = share.member.hex()[:8]
    hint = f"reconnect it, or if it runs nothing: mesh forget {prefix} --everywhere"
    if context.is_running and (broken := route_problems(context.node)):
        hint = f"{broken[0].cause}; {broken[0].remedy}"
    if not context.is_running:
        hint = "this node is off, so it reaches nobody; start it, or its program, and look again"
    return {
        "node_id": share.member.hex(),
        "name": name or prefix,
        "amounts": _amounts(share.amounts),
        "since": iso(share.since_ms),
        "lapses": iso(share.since_ms + 1_000 * budget.period_s) if budget.period_s else None,
        "hint": hint,
    }


def _percent(spending: Spending) -> int:
    # Round down, so that 100 means exhausted, but not because of a binary fraction.
    return int(round(100 * spending.share, 9))


def _name(replica: Replica, spending: Spending) -> str:
    return f"{short_id(replica, spending.subtree)} ({title_of(replica, spending.subtree)})"


def warning_of(replica: Replica, spending: Spending) -> str | None:
    """Return a warning if a spending budget is nearly or fully used, otherwise None."""
    if spending.share < WARNING_SHARE and not spending.is_exhausted:
        return None
    effect = ", so no new task starts there" if spending.is_exhausted else ""
    if spending.is_exhausted and spending.budget.is_hard:
        effect = ", so its tasks wait"
        if spending.share < 1:
            effect = f", and machines that are out of reach may spend the rest{effect}"
    return f"{_percent(spending)} % of the budget of {_name(replica, spending)} is used{effect}"


def unknown_cost_warning(replica: Replica, spending: Spending) -> str | None:
    """Return a warning if a budget limits money but misses the cost of some runs."""
    if spending.budget.cost_micros is None or not spending.unpriced_runs:
        return None
    runs = spending.budget.runs
    rest = (
        "limit --tokens or --runs too" if runs is None else f"its limit of {runs} runs stops those"
    )
    return (
        f"the budget of {_name(replica, spending)} limits money, but some runs "
        f"report no cost; {rest}"
    )


def _warn_of_unknown_cost(context: Context, item: WorknodeId) -> None:
    for spending in _visible_spending(context, item):
        if warning := unknown_cost_warning(context.node.replica, spending):
            context.warn(warning)


async def correct_usage(context: Context, args: UsageCorrectArgs) -> RecordedUsage:
    """Replace the cost or token counts of any node's run; below a `_fixed_budget`, only upwards."""
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    runs = listed_runs(replica, task_id)
    short = short_id(replica, task_id)
    given = {
        "input_tokens": args["input_tokens"],
        "cached_tokens": args["cached_tokens"],
        "output_tokens": args["output_tokens"],
        "cost_micros": _micros(args["cost"]),
    }
    if not (counts := {name: count for name, count in given.items() if count is not None}):
        raise UsageError("there is nothing to correct", hint="add --cost or a count of tokens")
    number = 1 if args["run"] is None and len(runs) == 1 else args["run"] or 0
    if not 1 <= number <= len(runs):
        raise Precondition(
            f"task {short} has had {len(runs)} runs",
            hint=f"name one with --run; `mesh show {short}` lists them",
        )
    claim = runs[number - 1].claim
    if runs[number - 1].end is None and is_hard(replica.store, task_id):
        raise Precondition(
            f"run {number} of task {short} has not ended, and its hard budget would miss the rest",
            hint=f"stop it first: mesh pause {short} --now",
        )
    author = replica.author_of(claim.at)
    fixed = _fixed_budget(context, task_id)
    if fixed is not None and runs[number - 1].reported.is_lowered_by(counts):
        raise Denied(
            f"you may not change the budget of {short_id(replica, fixed)}, so you cannot lower "
            f"what it has counted for task {short}",
            hint="ask a person with the permission PLAN there",
        )
    write = correction_write(task_id, author, claim.attempt, counts, only_raises=fixed is not None)
    await context.submit([write])
    replica = context.node.replica
    claim = replica.store.task_state(task_id).claims[author, claim.attempt]
    usage = total_usage(run for run in runs_of(replica, task_id) if run.claim.at == claim.at)
    return {**reference(replica, task_id), "attempt": claim.attempt, "usage": usage}


def _fixed_budget(context: Context, task_id: WorknodeId) -> WorknodeId | None:
    """Return the nearest item whose budget counts a task, and which the caller may not change."""
    store = context.node.replica.store
    may_plan = permission_filter(context, PLAN)
    for item in charged_items(store, task_id):
        if (budget := budget_of(store, item)) is None:
            continue
        if not may_plan(item) or (budget.is_hard and is_job_session(context.session)):
            return item
    return None


async def usage_report(
    context: Context, task_id: WorknodeId, args: UsageRecordArgs | WorkerMeterArgs
) -> tuple[int, dict[str, object]]:
    """Return the caller's attempt and its report, which has an estimate below a budget."""
    attempt = _own_attempt(context, task_id, args["attempt"])
    report: dict[str, object] = {
        "input_tokens": args["input_tokens"],
        "cached_tokens": args["cached_tokens"],
        "output_tokens": args["output_tokens"],
        "cost_micros": _micros(args["cost"]),
        "run_ms": None if args["seconds"] is None else round(1_000 * args["seconds"]),
        "agent": args["agent"],
        "agent_session": args["agent_session"],
        "model": args["model"],
        "no_verdict": args["no_verdict"] or None,
        "is_overage": args["overage"] or None,
        "is_partial": args["partial"] or None,
        # A confined command cannot take its own run off a budget.
        "is_unserved": (args["unserved"] and not isinstance(context.token, AttemptToken)) or None,
    }
    if args["rung"]:
        rung = check(RUNG, dict(args["rung"]))
        report["rung"] = {part.name: rung[part.name] for part in RUNG}
    node = context.node
    given = Reported()
    totals = context.services.get(RunningTotals)
    reading = totals.readings.get((task_id, attempt))
    # A worker that cannot see its agent's requests reports only that their model is free.
    free = reading.usage if reading and reading.usage.is_only_free else None
    if free and not args["spent"] and args["model"] in {None, free.model}:
        report["cost_micros"] = report["cost_micros"] or 0
    if has_budget(node.replica.store, task_id):
        known = totals.logged(node, task_id, node.node_key, attempt)
        given.merge({**report, "model": args["model"] or known.model})
        estimate = await estimate_micros(given, args["priced_tokens"], args["spent"])
        await node.settled()
        if isinstance(context.token, AttemptToken) and known.estimate_micros is not None:
            # A confined command can only add.
            estimate = max(estimate or given.cost_micros or 0, known.estimate_micros)
        elif estimate is not None and given.cost_micros is not None:
            # The run's command may have reported a higher cost than its worker knows of.
            estimate += max(0, (known.cost_micros or 0) - (given.cost_micros or 0))
        elif estimate is None and free and not given.cost_micros:
            estimate = known.estimate_micros
        estimate = known.bounded_estimate(estimate, given.cost_micros)
        report["estimate_micros"] = estimate and min(estimate, USD_MAX * MICROS_PER_USD)
    return attempt, report


async def record_usage(context: Context, args: UsageRecordArgs) -> RecordedUsage:
    """
    Record the LLM tokens, cost and time of one attempt at a task on this node.

    The figures are totals for the attempt, so repeating a report changes nothing.
    """
    task_id = resolve(context.node.replica, args["node"])
    attempt, report = await usage_report(context, task_id, args)
    key = (context.node.node_key, attempt)
    if reports_of(context.node.replica, task_id).get(key, Reported()).merge(report):
        as_validator = not permission_filter(context, WRITE)(task_id)
        await context.submit([report_write(task_id, attempt, report, as_validator=as_validator)])
        context.services.get(RunningTotals).forget(task_id)
    replica = context.node.replica
    for spending in _visible_spending(context, task_id):
        if warning := warning_of(replica, spending):
            context.warn(warning)
        if args["partial"]:
            context.warn(
                f"the budget of {_name(replica, spending)} misses part of this run's "
                "usage, which its agent does not report; limit --runs too"
            )
    _warn_of_unknown_cost(context, task_id)
    claim = replica.store.task_state(task_id).claims[key]
    usage = total_usage(run for run in runs_of(replica, task_id) if run.claim.at == claim.at)
    return {**reference(replica, task_id), "attempt": attempt, "usage": usage}


def _own_attempt(context: Context, task_id: WorknodeId, attempt: int | None) -> int:
    replica = context.node.replica
    caller = Caller.of(context)
    task_state = replica.store.task_state(task_id)
    short = short_id(replica, task_id)
    if attempt is None:
        claim = caller.last_claim(replica, task_state)
        if claim is None:
            raise Precondition(
                f"you have not claimed task {short}, so it is unclear which run of it used these "
                "tokens, cost or time",
                hint=f"give the run's number with --attempt; `mesh show {short}` lists them",
            )
        return claim.attempt
    if (caller.author, attempt) not in task_state.claims:
        raise Precondition(
            f"attempt {attempt} of task {short} did not run on this node",
            hint=f"report it on the node that ran it; `mesh show {short}` lists the attempts",
        )
    return attempt
