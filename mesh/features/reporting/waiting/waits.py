"""Why a task does not advance, and the next step. Every view of a wait comes from `Waits.of`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, cached_property, partial
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.core.answers import consent_to
from mesh.core.waits import Wait, began_before, new_wait
from mesh.engine.absences import Reserved, Why
from mesh.features.agents.claim_views import (
    current_delivery,
    describe_obstacle,
    describe_rest,
    is_check_due,
    is_lease_expired,
    standing_failure,
)
from mesh.features.agents.questions import answer_hint, questions_of
from mesh.features.budgets.charges import doubtful_task
from mesh.features.budgets.spending import Spending, hard_budgets, notable_spending, spending_on
from mesh.features.landing.presence import presences
from mesh.features.landing.waits import LASTING_MS, PULL_REQUEST, wait_of
from mesh.features.policy.gates import missing_verdicts, review_gates
from mesh.features.policy.objections import objections_to
from mesh.features.reporting.waiting import archived_work
from mesh.features.reporting.waiting.foreign_links import with_foreign_link
from mesh.features.reporting.waiting.late_writes import LATE, stub_wait
from mesh.features.reporting.waiting.referral_waits import referral_wait
from mesh.features.reporting.waiting.unknown_calls import is_undone
from mesh.features.reporting.waiting.untaken import (
    UNTAKEN,
    Untaken,
    file_away,
    restart_hint,
    unfit,
    unserved_swarm,
    untaken,
)
from mesh.features.runs.paused_workers import (
    machines_with_held_jobs,
    paused_machines,
    stopped_workers,
)
from mesh.features.runs.takers import Takers
from mesh.features.splits import host_lists
from mesh.features.splits.majority import works_in
from mesh.features.splits.when_apart import absences, apart_obstacle, heard_hosts, remedy
from mesh.features.tasks.claiming.once_waits import AFTER_A_LOSS
from mesh.features.tasks.claiming.parked_claims import CLOCK_HINT, parked_obstacle
from mesh.features.tasks.claiming.rates import ReachedRates
from mesh.features.tasks.claiming.reserves import Lack, Reserves
from mesh.operations.context import Context
from mesh.storage.worker_registry import resumes_at_ms
from mesh.worknode.backlog.endings import Left
from mesh.worknode.backlog.waits import landing_obstacle
from mesh.worknode.decisions import stops
from mesh.worknode.items.declared import handled_by
from mesh.worknode.lifecycle.delivery import ATTESTED
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of, path_of, short_id
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.syntax.text import id_bytes, id_text, iso
from mesh.worknode.tickets import once
from mesh.worknode.tickets.lost_tickets import loss_for
lazy from mesh.features.budgets.budgets import reported_fraction, share_view, warning_of
lazy from mesh.features.landing.records import target_of
lazy from mesh.features.landing.revert_records import original_of
lazy from mesh.features.runs.absent_shares import AbsentShares
lazy from mesh.features.tasks.batches.mapped_tasks import has_undone_child, open_children
lazy from mesh.features.tasks.claiming import hiccups
lazy from mesh.features.tasks.claiming.eligibility import is_unprepared_revert, over_budget
lazy from mesh.features.tasks.claiming.hard_budgets import whole_limits
lazy from mesh.features.tasks.claiming.precedence import work_ahead
lazy from mesh.features.tasks.finishing.review import subject_of
lazy from mesh.features.tasks.goals import file_requests, follow_ups, judgement
lazy from mesh.features.tasks.goals.breakdown import is_settling, proposing_goal
lazy from mesh.features.tasks.goals.replanning import goes_to_planner
lazy from mesh.features.tasks.steering.instructions import conflicting_fields

#: A lander that has had a delivery this long probably hangs. A guess: above most checks' limits.
STALLED_MS: Final = 3 * 3_600_000
#: After its usage limit has reset, a worker counts as paused until a run has succeeded. A guess.
_RESUMING_MS: Final = 3_600_000
HELD: Final = "held"
APART: Final = "apart"
#: Ends the subject of a wait for a machine that has just gone out of reach.
LEFT: Final = " left"
CLOCK: Final = "clock"
TICKETS_LOST: Final = "tickets_lost"
TENANT_BUDGET: Final = "tenant_budget"
_BEFORE_A_RUN: Final = frozenset({Stage.WAITING, Stage.READY, Stage.RUNNING, Stage.REVIEW})
#: For the waits that each task has of its own: the heading of their list, and the next step.
KINDS: Final = {
    **UNTAKEN,
    **LATE,
    archived_work.CODE: archived_work.KIND,
    "pruned_dependency": (
        "waiting for a pruned task",
        "to run it without that result: mesh dep waive {task} OTHER; or: mesh cancel {task}",
    ),
    "question": ("waiting for an answer", "mesh answer {task} TEXT"),
    "review": ("waiting for a review", "see mesh review {task}, then add --approve or --reject"),
    HELD: ("held for a review", "mesh diff {task}, then mesh review {task} --approve"),
    "validation": ("waiting for a validator", "in a clone, run: mesh work -- mesh gate check"),
    "agent_review": (
        "waiting for a reviewer",
        "in a clone, run: mesh work --checks --agent NAME",
    ),
    "goal": ("waiting for a breakdown", "in a clone that is set up, run: mesh work"),
    "judge": (
        "waiting for a judge",
        "run mesh work --agent NAME, or decide: mesh review {task} --approve or --reject",
    ),
    "revert": ("waiting for a lander", "in a clone, run mesh land, or see why the lander fails"),
    "revert_returned": (
        "waiting for an agent",
        "in a clone, run: mesh work --agent NAME --land BRANCH",
    ),
    "not_met": ("not met", "see mesh review {task}, then add --approve or --reject"),
    "follow_up": (
        "proposed as a follow-up",
        "see mesh review {task}, then add --approve or --reject",
    ),
    "files": ("asking for more files", "see mesh review {task}, then add --approve or --reject"),
    "replanning": (
        "failed, and going back to the planner",
        "to try again instead: mesh redrive {task}",
    ),
    "failed": ("failed", "see mesh show {task}; to try again: mesh redrive {task}"),
    "conflicting_edits": (
        "with conflicting edits",
        "see mesh show {task}, and keep one version: mesh edit {task} --set FIELD=TEXT",
    ),
    "locked": ("waiting for a lock", "mesh why {task}"),
    "behind_budget": (
        "exempt from a budget, but behind a task that waits for it",
        "raise that budget, or cancel the task that holds the lock; see: mesh why {task}",
    ),
    "ending": ("waiting for what is left of an ended task", "mesh why {task}"),
    "blocked": ("blocked", "mesh reopen {task}"),
    "cycle": ("in a dependency cycle", "remove a dependency: mesh dep remove {task} OTHER"),
    "whole_budget": (
        "has used all that its budget allows one task",
        "see why with `mesh logs {task}`, then cancel it, or go on: mesh resume {task}",
    ),
    TENANT_BUDGET: (
        "waiting for the budget of their tenant",
        "wait, or raise it: mesh budget set TENANT with --cost, --tokens or --runs",
    ),
    "after_reviews": ("little of the budget is left, so reviews go first", "mesh budget show"),
    "room": ("waiting for running tasks that share the budget", "mesh budget show"),
    "costly": ("costly, so other work goes first", "see what it does: mesh logs {task}"),
    "rate": ("waiting for a rate", "wait, or raise it: mesh budget rate ITEM RATE"),
    "suspended": ("delivered, but stopped", "resume or reopen what stops it: mesh why {task}"),
    "paused": ("paused", "resume what is paused: mesh why {task}"),
}

#: The subject of the failed tasks whose `on_failure` has succeeded.
_HANDLED: Final = "handled"
_FRESH_START_HINT: Final = " --fresh, or --from STEP, since its on_failure has begun"


class Found(NamedTuple):
    """A wait, and what it is about. Waits with the same code and subject have the same cause."""

    wait: Wait
    subject: str = ""
    #: The next step for several waits like this one, if it is not that of their kind.
    common_hint: str = ""


def target_subject(repository: str | None, branch: str) -> str:
    return f"{branch} {repository or ''}"


def _pauses(node_id: str, machine: str, reasons: list[str], now_ms: int) -> Iterator[Found]:
    """Describe a machine's paused workers. Those that know when they resume need no person."""

    def who(count: int) -> str:
        return f"a worker on {machine} has" if count == 1 else f"{count} workers on {machine} have"

    timed = [it for it in reasons if now_ms < (resumes_at_ms(it) or 0) + _RESUMING_MS]
    if others := [it for it in reasons if it not in timed]:
        message = f"{who(len(others))} paused: {'; '.join(dict.fromkeys(others))}"
        hint = (
            "fix what that error names, and the worker resumes by itself; if you change the "
            "worker's own program, start it again"
        )
        yield Found({**new_wait("worker_paused", message, hint), "by": machine}, node_id)
    if timed:
        message = f"{who(len(timed))} paused {'; '.join(dict.fromkeys(timed))}"
        wait = new_wait("worker_paused", message, "", needs_person=False)
        yield Found({**wait, "by": machine}, f"{node_id} limit")


def _served(found: Found) -> Found:
    """Drop the advice to start a worker, since a running one does the work or will do it."""
    return Found({**found.wait, "hint": "", "needs_person": False}, "served")


class Waits:
    """Explains the waits of any number of tasks. It is meant for one call."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._replica = context.node.replica
        self._takers = Takers(context)
        self._file_away = cache(partial(file_away, context))
        self._rates = ReachedRates(context)
        self._reserves = Reserves(context.node)
        self._doubtful_tasks: dict[WorknodeId, WorknodeId | None] = {}
        self._absences = absences(context.node)
        self._remedy = cache(partial(remedy, context))
        self._stalled_before = iso(context.node.now().wall_ms - STALLED_MS)

    def of(self, task: WorknodeId) -> Found | None:
        """Return why a task waits; None if it is running, finished, or ready with nothing amiss."""
        node = self._context.node
        now_ms = self._context.node.now().wall_ms
        task = node.tasks.current(task)
        stage = node.tasks.stage(task, now_ms)
        if stage is None and (late := stub_wait(self._context, task)):
            return Found(late)
        if stage in _BEFORE_A_RUN and (names := conflicting_fields(self._replica, task)):
            why = (
                f"concurrent edits of its {' and '.join(names)} conflict, so no coding agent "
                "starts on it; Python and command workers do, and read both versions"
            )
            return self._own("conflicting_edits", task, why)
        if stage in {Stage.REVIEW, Stage.LANDING}:
            return self._delivered(task, stage)
        may_run = stage in {Stage.READY, Stage.RUNNING}
        if may_run and (for_hosts := self.apart(task) or self._at_once_step(task)):
            return for_hosts
        if stage is Stage.READY and (parked := parked_obstacle(self._context, task)):
            return Found(new_wait(CLOCK, f"it {parked.why}", CLOCK_HINT, needs_person=False))
        if stage is Stage.READY:
            return self._ready(task)
        if stage is Stage.NEEDS_ANSWER:
            asked = [one for one in questions_of(self._context, task) if not one["answer"]]
            text, since = (asked[-1]["text"], asked[-1]["at"]) if asked else ("a question", None)
            if file_requests.requested(self._context, task):
                return self._own("files", task, text, since=since)
            found = self._own("question", task, text, since=since)
            found.wait["hint"] = answer_hint(self._replica, task)
            if asked and consent_to(asked[-1]):
                return found._replace(common_hint="mesh questions, which has the command for each")
            return found
        is_waiting = stage in {Stage.WAITING, Stage.PAUSED, Stage.FAILED}
        obstacle = node.tasks.waits.obstacle(task, now_ms) if is_waiting else None
        return None if obstacle is None else self._obstructed(task, stage, obstacle)

    def _ready(self, task: WorknodeId) -> Found | None:
        if over := over_budget(self._context, task):
            return self._over_budget(task, over.on[0])
        lack = self._reserves.lack(task)
        if lack is not None and lack.is_lasting:
            return self._without_room(task, lack)
        lasting = next(iter(self.workers), None) or self._untaken(task)
        passing = lasting or self._held_back(task) or self._paced(task) or self._yielding(task)
        if not passing and self._replica.entry_store.ledger.links.has_restricted:
            passing = self._referred(task)
        if passing or lack is None:
            return passing
        why = f"it {lack.obstacle.why} {self._budget_name(lack.spending)}"
        return self._own("room", task, why, needs_person=False)

    def apart(self, task: WorknodeId) -> Found | None:
        """Explain a ready or claimed task that is left to a member that is out of reach."""
        node = self._context.node
        reserved = self._absences.reserved(node.tasks, task)
        reserved = reserved or self._absences.reserved_by_newcomers(node.tasks, task)
        if reserved is None:
            return None
        if node.tasks.current_claim(task) and not is_lease_expired(self._context, task):
            return None
        if reserved.why is Why.MINORITY and self._is_for_others(task, reserved):
            return None
        why = f"it {apart_obstacle(self._context, reserved).why}"
        if reserved.absent_ms is None:
            return Found(new_wait(APART, why, "", needs_person=False))
        lasting_ms = self._alert_after_ms(task) if reserved.standing else LASTING_MS
        wait = new_wait(
            APART,
            why,
            self._remedy(reserved, node.tasks.links.parent(task) or task),
            needs_person=node.now().wall_ms - reserved.absent_ms > lasting_ms,
            since=iso(reserved.absent_ms),
        )
        return Found(wait, f"{reserved.member.hex()} {reserved.why.name.lower()}")

    def _alert_after_ms(self, task: WorknodeId) -> int:
        rows = map(self._context.node.tasks.row, ancestors_of(self._replica.store, task))
        alerts_s = (row.alert_after_s for row in rows if row)
        return min((1_000 * it for it in alerts_s if it), default=LASTING_MS)

    def _at_once_step(self, task: WorknodeId) -> Found | None:
        """Explain a task whose `once` step lacks its hosts, or may have lost its ticket."""
        node = self._context.node
        store = self._replica.store
        if (lasting := once.lasting_wait(store, task)) is None:
            return None
        if (loss := loss_for(self._replica, lasting.address)) is not None:
            name = "/" if loss.item == store.root else short_id(self._replica, loss.item)
            hint = (
                "look up the calls of the tasks that were open then, and end each task that has "
                f"made its call; then let the others go on: mesh resume {name} --once"
            )
            wait = new_wait(TICKETS_LOST, f"it {AFTER_A_LOSS}", hint, since=iso(loss.at_ms))
            return Found(wait, id_text(loss.item))
        if lasting.lack is not once.Lack.HOSTS:
            return None
        swarm = short_id(self._replica, host_lists.swarm_of_hosts(node, lasting.address))
        hint = f"name other hosts: mesh update {swarm} --majority-of HOSTS"
        needs_person = host_lists.lacks_for_good(node, lasting.address)
        if not needs_person:
            hint = f"start those hosts, or a worker with links to them; or {hint}"
            needs_person = node.now().wall_ms - lasting.since_ms > self._alert_after_ms(task)
        since = iso(lasting.since_ms)
        wait = new_wait(APART, f"it {lasting.reason}", hint, needs_person=needs_person, since=since)
        return Found(wait, f"once {swarm}")

    def _is_for_others(self, task: WorknodeId, reserved: Reserved) -> bool:
        """Whether this node merely lacks links to the hosts, and has no worker that needs them."""
        node = self._context.node
        assert reserved.standing is not None
        hosts = reserved.standing.hosts
        is_on_their_side = len(heard_hosts(node, hosts)) >= hosts.majority
        return is_on_their_side and not works_in(node, node.node_key, task)

    def needs_taker(self, task: WorknodeId) -> bool:
        """Whether a person must find a worker for a ready task, unless `of` finds another wait."""
        found = self._why_untaken(self._context.node.tasks.current(task))
        return found is not None and found.needs_person

    def lacks_worker(self, task: WorknodeId) -> bool:
        """Whether no worker runs for a ready task's linked project, however briefly."""
        found = untaken(self._context, self._takers, task)
        return found is not None and found.code == "no_worker" and found.swarm is None

    def unserved_swarm(self, task: WorknodeId) -> WorknodeId | None:
        """Return the swarm of a task that is ready, if no worker is running for it."""
        node = self._context.node
        is_ready = node.tasks.stage(task, node.now().wall_ms) is Stage.READY
        return unserved_swarm(self._context, self._takers, task) if is_ready else None

    @cached_property
    def budgets(self) -> dict[WorknodeId, Found]:
        """The budgets that are exhausted, or have too little left for their tasks, by subtree."""
        node = self._context.node
        budgets = notable_spending(node, may_lag=not self._context.operation)
        spent = (one for one in budgets if reported_fraction(self._context, one) >= 1)
        found = {one.subtree: Found(self._budget(one), id_text(one.subtree)) for one in spent}
        for subtree in hard_budgets(node) if self._context.is_running else ():
            if subtree in found or node.tasks.containers.tenant_of(subtree) is not None:
                continue
            if lack := self._reserves.lack_below(subtree):
                found[subtree] = self._too_little(lack)
        return found

    def _without_room(self, task: WorknodeId, lack: Lack) -> Found:
        subtree = lack.spending.subtree
        if self._context.node.tasks.containers.tenant_of(subtree) is None:
            return self._too_little(lack)
        return self._of_tenant(task, subtree, "too little is left of its tenant's budget for it")

    def _too_little(self, lack: Lack) -> Found:
        spending = lack.spending
        why = f"too little is left of the budget of {self._budget_name(spending)}"
        hint = "ask for it to be raised"
        if self._context.can_see(spending.subtree):
            left = max(0, 1 - spending.taken(counts_runs=False))
            why += f": {100 * left:.0f} %, and a run is expected to need {100 * lack.needed:.0f} %"
            hint = self._budget_hint(spending)
        return Found(new_wait("budget", why, hint), id_text(spending.subtree))

    def _budget_name(self, spending: Spending) -> str:
        is_visible = self._context.can_see(spending.subtree)
        return short_id(self._replica, spending.subtree) if is_visible else "an item above it"

    def _of_tenant(self, task: WorknodeId, subtree: WorknodeId, why: str) -> Found:
        # A tenant's budget concerns only that customer, so this wait needs no operator.
        found = self._own(TENANT_BUDGET, task, why, needs_person=False)
        found.wait["hint"] = found.wait["hint"].replace("TENANT", short_id(self._replica, subtree))
        return found

    def _over_budget(self, task: WorknodeId, subtree: WorknodeId) -> Found:
        node = self._context.node
        is_exhausted = spending_on(node, subtree)[0].is_exhausted
        if is_exhausted and node.tasks.containers.tenant_of(subtree) is not None:
            return self._of_tenant(task, subtree, "its tenant has used up its budget")
        if is_exhausted:
            return self._spent(subtree)
        if whole_limits(self._context.node, task):
            return self._own("whole_budget", task, KINDS["whole_budget"][0])
        return self._own("after_reviews", task, KINDS["after_reviews"][0], needs_person=False)

    def _held_back(self, task: WorknodeId) -> Found | None:
        node = self._context.node
        hiccup = hiccups.awaited_hiccup(node)
        if hiccup is not None and hiccups.waits(node, hiccup, task):
            return Found(new_wait(APART, f"it {hiccups.WAITS.why}", "", needs_person=False))
        shares = self._absent_shares
        if shares is None or (owner := shares.owner(task)) is None:
            return None
        why = f"it {shares.obstacle_for(owner).why}; it is free by {shares.end_of(owner)}"
        return Found(new_wait(APART, why, "", needs_person=False), owner.hex() + LEFT)

    @cached_property
    def _absent_shares(self) -> AbsentShares | None:
        return AbsentShares.of(self._context)

    def _referred(self, task: WorknodeId) -> Found | None:
        wait = referral_wait(self._context, task)
        return None if wait is None else Found(wait, wait["message"])

    def _paced(self, task: WorknodeId) -> Found | None:
        if self._rates.obstacle(task) is None:
            return None
        return self._own("rate", task, KINDS["rate"][0], needs_person=False)

    def _yielding(self, task: WorknodeId) -> Found | None:
        if work_ahead(self._context.node, task) is None:
            return None
        why = "it has used a quarter of its budget, and goes on after the work that is under way"
        return self._own("costly", task, why, needs_person=False)

    def _spent(self, subtree: WorknodeId) -> Found:
        # The budget of a finished goal is not listed, but still covers its follow-ups.
        return self.budgets.get(subtree) or Found(
            self._budget(spending_on(self._context.node, subtree)[0]), id_text(subtree)
        )

    @cached_property
    def workers(self) -> list[Found]:
        """The paused workers. Their errors may quote any task, so a subtree's token sees none."""
        found = self._workers() if self._context.can_see(self._replica.store.root) else ()
        return sorted(found, key=lambda it: not it.wait["needs_person"])

    def _workers(self) -> Iterator[Found]:
        for node_id, machine, reasons in paused_machines(self._context):
            yield from _pauses(node_id, machine, reasons, self._context.node.now().wall_ms)
        for node_id, machine, reasons in machines_with_held_jobs(self._context):
            message = f"a worker on {machine} is stuck: {'; '.join(dict.fromkeys(reasons))}"
            hint = "restart its program, and give the handler's calls a timeout"
            wait = new_wait("worker_paused", message, hint)
            yield Found({**wait, "by": machine}, f"{node_id} held")
        for node_id, machine, stop in stopped_workers(self._context):
            message = f"a worker on {machine} has stopped: {stop.reason}"
            wait = new_wait("worker_paused", message, stop.hint, since=iso(stop.at_ms))
            yield Found({**wait, "by": machine}, f"{node_id} stopped")

    def _budget(self, spending: Spending) -> Wait:
        if reported_fraction(self._context, spending) < 1:
            why = "its budget has room, but only for other machines while this node is off"
            return new_wait("budget", why, "start this node, or its program", needs_person=False)
        if not self._context.can_see(spending.subtree):
            return new_wait("budget", "a budget above it is used up", "ask for it to be raised")
        why = warning_of(self._replica, spending) or ""
        return new_wait("budget", why, self._budget_hint(spending))

    def _budget_hint(self, spending: Spending) -> str:
        short = short_id(self._replica, spending.subtree)
        hint = f"raise it: mesh budget set {short} with --cost, --tokens or --runs"
        if spending.budget.period_s and spending.budget.is_hard:
            hint += "; or wait for earlier runs to leave its period, unless one task used it all"
        elif spending.budget.period_s:
            hint = f"wait for earlier runs to leave its period, or {hint}"
        for share in spending.shares if spending.share < 1 else ():
            view = share_view(self._context, spending.budget, share)
            hint = f"{view['name']} has a share: {view['hint']}; or {hint}"
        if spending.subtree not in self._doubtful_tasks:
            self._doubtful_tasks[spending.subtree] = doubtful_task(self._context.node, spending)
        if (task := self._doubtful_tasks[spending.subtree]) and self._context.can_see(task):
            short = short_id(self._replica, task)
            hint = (
                f"task {short} has a stated cost that looks too high to be dollars; check your "
                f"bill, and if it is wrong: mesh usage correct {short} --cost USD, and pass "
                f"`provider` to task.spend or your agent's integration; otherwise {hint}"
            )
        return hint

    def _why_untaken(self, task: WorknodeId) -> Untaken | None:
        away = filter(None, map(self._file_away, lineage(self._replica.store, task)))
        found = next(away, None) or unfit(self._context, task)
        return found or untaken(self._context, self._takers, task)

    def _untaken(self, task: WorknodeId) -> Found | None:
        special = self._special(task)
        found = self._why_untaken(task)
        if special and found is None and self._takers.has_taker(task):
            return _served(special)
        if found is None or is_settling(self._context, task):
            return special
        if found.swarm is not None:
            # The swarm's alert asks for a person, once its `alert_after` has passed.
            hint = restart_hint(path_of(self._replica, found.swarm))
            wait = new_wait(found.code, found.message, hint, needs_person=False)
            return Found(wait, id_text(found.swarm))
        # The wait of a goal or a revert already names the worker that it needs.
        is_said = found.code == "no_worker" or (found.code == "untaken" and not found.needs_person)
        own = self._own(found.code, task, found.message, needs_person=found.needs_person)
        return special if special and is_said else own

    def _special(self, task: WorknodeId) -> Found | None:
        """Explain a ready task that only some workers take."""
        row = self._context.node.tasks.row(task)
        now_ms = self._context.node.now().wall_ms
        if row is None or original_of(self._replica, task) is None:
            return self._unplanned(task)
        code = "revert_returned"
        why = "it has come back, and no agent has taken it"
        if is_unprepared_revert(self._replica, task):
            code = "revert"
            why = "no lander has made its commit"
        is_lasting = now_ms - row.since_ms > LASTING_MS
        found = self._own(code, task, why, needs_person=is_lasting)
        # A lander that has not made the commit after all this time is failing.
        is_landers_turn = code == "revert" and not is_lasting
        return _served(found) if is_landers_turn and self._has_lander(task) else found

    def _has_lander(self, task: WorknodeId) -> bool:
        original = original_of(self._replica, task)
        reverted = id_bytes(original["task"]) if original else None
        target = target_of(self._replica, reverted) if reverted else None
        landers = presences(self._context, task, target) if target else ()
        return any(lander.is_running for lander in landers)

    def _unplanned(self, task: WorknodeId) -> Found | None:
        row = self._context.node.tasks.row(task)
        if row is None or not row.is_goal or is_settling(self._context, task):
            return None
        if not judgement.is_due(self._replica, task):
            return self._own(
                "goal", task, "no agent has begun to break it down", needs_person=False
            )
        node = self._context.node
        rows = filter(None, map(node.tasks.row, self._replica.store.siblings(task)))
        since_ms = max((one.ended_ms for one in rows if one.is_task), default=row.since_ms)
        is_lasting = node.now().wall_ms - since_ms > LASTING_MS
        why = "its subtasks have ended, and no agent has judged it"
        return self._own("judge", task, why, needs_person=is_lasting, since=iso(since_ms))

    def _failed(self, task: WorknodeId, obstacle: Obstacle, why: str) -> Found:
        failure = standing_failure(self._replica, task)
        if goes_to_planner(self._context.node, task):
            return self._own("replanning", task, failure or why, needs_person=False)
        is_expired = obstacle.reason is WaitReason.EXPIRED
        failed = self._own("failed", task, why if is_expired or not failure else failure)
        address = address_of(self._replica.store, task)
        if handled_by(self._replica.store, address) or has_undone_child(self._context, address):
            failed.wait["needs_fresh_start"] = True
            failed.wait["hint"] += _FRESH_START_HINT
            common_hint = KINDS["failed"][1].format(task="TASK") + _FRESH_START_HINT
            failed = failed._replace(common_hint=common_hint)
        if is_undone(self._context.node, address):
            failed.wait["needs_person"] = False
            return failed._replace(subject=_HANDLED)
        return failed

    def _behind(self, task: WorknodeId, other: WorknodeId, why: str) -> Found:
        """Explain a wait for the *other* task: the holder of a lock, or the task of a hook."""
        node = self._context.node
        now_ms = node.now().wall_ms
        row = node.tasks.row(other)
        if row is not None and row.hook_of is not None and other != task:
            # The hook has the lock of its task, and may itself wait for what is left of that.
            rest = node.tasks.rest_of(row.hook_of, now_ms)
            other = row.hook_of if rest is not None and rest.kind is not Left.HOOK else other
        if (rest := node.tasks.rest_of(other, now_ms)) is None:
            return self._behind_budget(task, other, why) or self._own(
                "locked", task, why, needs_person=False
            )
        short = short_id(self._replica, other)
        why = f"{why}; task {short} has ended, but {describe_rest(self._replica, rest)}"
        ending = node.tasks.ending(other, now_ms)
        ended = node.tasks.row(other)
        since_ms = ending.at_ms if ending else ended.ended_ms if ended else now_ms
        is_lasting = now_ms - since_ms > LASTING_MS
        return self._own("ending", task, why, needs_person=is_lasting, since=iso(since_ms))

    def _behind_budget(self, task: WorknodeId, holder: WorknodeId, why: str) -> Found | None:
        """
        Explain an exempt task whose lock is held by a task that waits for a budget.

        It keeps its place, or a refund could overtake its sale. So only a person can help.
        """
        context = self._context
        if not ((row := context.node.tasks.row(task)) and row.is_tenant_exempt):
            return None
        holder = context.node.tasks.current(holder)
        for waiting in (holder, *open_children(context, holder)[:1]):
            over = over_budget(context, waiting)
            if over is None or not spending_on(context.node, over.on[0])[0].is_exhausted:
                lack = self._reserves.lasting_lack(waiting)
                over = lack and lack.obstacle
            if over and not context.node.tasks.current_claim(waiting):
                short = short_id(self._replica, waiting)
                why = f"{why}; task {short} {describe_obstacle(self._replica, over)}"
                return self._own("behind_budget", task, why)
        return None

    def _obstructed(self, task: WorknodeId, stage: Stage | None, obstacle: Obstacle) -> Found:
        why = f"it {describe_obstacle(self._replica, obstacle)}"
        if stage is Stage.FAILED:
            return self._failed(task, obstacle, why)
        if stage is Stage.PAUSED and (goal := proposing_goal(self._context, task)):
            short = short_id(self._replica, goal)
            why = f"the breakdown of {short} is not approved yet"
            return Found(
                new_wait("breakdown", why, f"mesh review {short}", needs_person=False), short
            )
        if stage is Stage.PAUSED and (stop := self._context.node.tasks.barrier(task, stops.OFFER)):
            return self._stopped("paused", stop, obstacle)
        if obstacle.reason in {WaitReason.LOCKED, WaitReason.ENDING}:
            return self._behind(task, obstacle.on[0], why)
        if obstacle.reason is WaitReason.PRUNED:
            return self._own("pruned_dependency", task, why)
        if obstacle.reason is WaitReason.CYCLE:
            return self._own("cycle", task, why)
        if obstacle.reason is WaitReason.STATUS:
            return self._own("blocked", task, why)
        wait = new_wait(obstacle.reason.name.lower(), why, "", needs_person=False)
        return Found(with_foreign_link(self._context, task, obstacle.on, wait))

    def _stopped(self, code: str, stop: stops.Barrier, obstacle: Obstacle) -> Found:
        """Name the paused or cancelled item in the next step, which a list of tasks cannot."""
        # `resume` names the review that a proposal awaits, or lifts a stop that awaits none.
        verb = "resume" if isinstance(stop.stop, stops.PAUSES) else stop.rule.lifted_by
        why = f"it {describe_obstacle(self._replica, obstacle)}"
        hint = f"mesh {verb} {short_id(self._replica, stop.item)}"
        return Found(new_wait(code, why, hint, needs_person=False))

    def _delivered(self, task: WorknodeId, stage: Stage) -> Found | None:
        context = self._context
        replica = self._replica
        if stage is Stage.LANDING and (stop := context.node.tasks.barrier(task, stops.LANDING)):
            return self._stopped("suspended", stop, landing_obstacle(task, stop))
        wait = wait_of(context, task)
        target = target_of(replica, task)
        if objections := "; ".join(found.reason for found in objections_to(context, task)):
            why = f"it returns to review before it lands: {objections}"
            if wait is None or not wait["needs_person"]:
                return Found(new_wait("objection", why, "", needs_person=False))
        if (
            wait is not None
            and wait["code"] == "checking"
            and began_before(wait, self._stalled_before)
        ):
            message = f"{wait['by']} has been landing it for hours"
            hint = "look at that lander's output; if it hangs, restart it"
            wait = {
                **wait,
                "code": "stalled",
                "message": message,
                "hint": hint,
                "needs_person": True,
            }
        if wait is not None and wait["code"] == PULL_REQUEST:
            return Found(wait, f"{wait['hint']} {wait['message']}")
        if wait is not None and target is not None:
            return Found(wait, target_subject(target["repository"], target["branch"]))
        return self._in_review(task) if stage is Stage.REVIEW else None

    def _in_review(self, task: WorknodeId) -> Found:
        context = self._context
        node = self._context.node
        delivery = current_delivery(self._replica, task)
        about = subject_of(context, task)
        if about == "follow_up":
            finders = (
                short_id(self._replica, t) for t in follow_ups.finders_of(self._replica, task)
            )
            return self._own(about, task, f"the agent of {', '.join(finders)} proposes it")
        if about == "goal" and delivery is not None:
            why = f"it is not met after {judgement.ROUNDS_MAX} rounds, so a person decides"
            return self._own("not_met", task, why, since=iso(milliseconds(delivery.hlc)))
        if delivery is None or self._replica.store.task_state(task).is_ended:
            return self._own("review", task, "it was completed without passing its gates")
        since_ms = milliseconds(delivery.hlc)
        if ATTESTED in missing_verdicts(context, task, delivery):
            checks = self._replica.store.tree.family(task)
            is_idle = not any(map(node.tasks.current_claim, checks))
            is_stalled = is_idle and node.now().wall_ms - since_ms > LASTING_MS
            why = f"{'no' if is_idle else 'a'} validator is running its gates"
            code = "agent_review" if review_gates(context, task) else "validation"
            if is_idle and (unfunded := self._unfunded_check(task, code, iso(since_ms))):
                return unfunded
            found = self._own(code, task, why, needs_person=is_stalled, since=iso(since_ms))
            due = (check for check in checks if is_check_due(self._replica, check, task))
            is_served = not is_idle or any(map(self._takers.has_reviewer, due))
            return _served(found) if is_served else found
        if delivery.hold is not None and delivery.hold.missing:
            return self._own(HELD, task, delivery.hold.reason, since=iso(since_ms))
        why = f"delivered by {delivery.document.get('by')}, and not yet approved"
        return self._own("review", task, why, since=iso(since_ms))

    def _unfunded_check(self, task: WorknodeId, code: str, since: str) -> Found | None:
        """Explain a delivery whose check a budget stops. That check's wait asks for a person."""
        for check in self._replica.store.tree.family(task):
            found = self.of(check) if is_check_due(self._replica, check, task) else None
            if found is not None and found.wait["code"] in {"budget", "whole_budget"}:
                short = short_id(self._replica, check)
                wait = found.wait
                why = f"its review, task {short}, cannot run: {wait['message']}"
                unfunded = new_wait(code, why, wait["hint"], needs_person=False, since=since)
                return Found(unfunded, "unfunded")
        return None

    def _own(
        self,
        code: str,
        task: WorknodeId,
        message: str,
        *,
        needs_person: bool = True,
        since: str | None = None,
    ) -> Found:
        hint = KINDS[code][1].format(task=short_id(self._replica, task))
        return Found(new_wait(code, message, hint, needs_person=needs_person, since=since))
