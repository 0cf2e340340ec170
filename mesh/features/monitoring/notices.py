"""What there is to tell people: the things that need them, and that the work has run out."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from capability.ids import WorknodeId, digest
from capability.ops import NS_PLAIN, NS_SELF
from mesh.core.report_texts import (
    by_machine,
    counted,
    holds_up,
    model_name,
    model_outcomes,
    progress,
)
from mesh.core.waits import Wait
from mesh.features.agents.claim_views import current_delivery, is_lease_expired
from mesh.features.agents.usage import Usage
from mesh.features.index.items import is_by_agent
from mesh.features.index.service import lagging_index
from mesh.features.landing.waits import LASTING_MS, PULL_REQUEST
from mesh.features.monitoring.channels import link_of
from mesh.features.reporting.causes import (
    SEPARATE,
    Cause,
    headline,
    incident_waits,
    open_alerts,
    raises_alert,
)
from mesh.features.reporting.waiting.survey import Survey
from mesh.features.reporting.waiting.waits import KINDS, TENANT_BUDGET
from mesh.operations.args import ReportArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.triggers.effects import ESCALATES
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import id_bytes, id_text, iso

if TYPE_CHECKING:
    from mesh.features.reporting.handlers import Report

#: Characters in the key of a need. With a thousand keys, one new need in a billion is missed.
KEY_CHARACTERS: Final = 10
#: The latest needs that are told, and remembered as told.
NEEDS_MAX: Final = 1_000
#: With its headline, a notice stays within the 2,000 characters that Discord accepts.
DETAILS_CHARACTERS_MAX: Final = 1_600
_LINE_CHARACTERS_MAX: Final = 200
_TITLE_CHARACTERS_MAX: Final = 60
#: Entries in each list of the report's notice.
_LISTED_MAX: Final = 5
_DOMAIN: Final = b"worknode-mesh notice"
_LATEST_RUN: Final = """
    SELECT max(at_ms) FROM (SELECT * FROM spent WHERE at_ms > ? ORDER BY at_ms DESC LIMIT 100)
    WHERE is_agent
"""


class Notice(NamedTuple):
    """A message. `key` is the same on every node that would send it."""

    key: str
    headline: str
    details: str
    #: The id of its task, if it is about just one.
    task: str | None = None


class Need(NamedTuple):
    """
    One occasion on which a task, or else the mesh, needs a person.

    Every node derives the same `key`, and a later occasion has another.
    """

    key: str
    task: WorknodeId | None
    wait: Wait


class Activity(Enum):
    """Whether any task can advance without a person."""

    BUSY = auto()
    #: Tasks are ready, and no agent has taken them.
    IDLE = auto()
    RUN_OUT = auto()


def key_of(*parts: object) -> str:
    return digest(_DOMAIN, " ".join(map(str, parts)).encode(errors="replace")).hex()[
        :KEY_CHARACTERS
    ]


async def needs(context: Context, survey: Survey) -> list[Need]:
    """Return what needs a person and raises no alert of its own, the latest first."""
    node = context.node
    slices = TimeSlices(context.node)
    dated = list[tuple[int, Need]]()
    for task in filter(survey.needs_person, survey.tasks):
        wait = survey.found[task].wait
        row = node.tasks.row(task)
        code = wait["code"]
        if row is not None and (code in SEPARATE or not raises_alert(code, needs_person=True)):
            delivery = current_delivery(node.replica, task) if row.parked else None
            # A writer renews the age of a pull request's wait with every record.
            began = delivery.hlc if delivery else wait["since"] or row.ended_ms
            message = wait["message"] if code == PULL_REQUEST else ""
            key = key_of(code, task.hex(), began, message)
            dated.append((row.ended_ms, Need(key, task, wait)))
        await slices.next()
    for task, incident in await incident_waits(context):
        wait = incident.wait
        key = key_of(wait["code"], task.hex(), wait["since"])
        row = node.tasks.row(task)
        hint = wait["hint"].replace("TASK", short_id(node.replica, task))
        dated.append((row.ended_ms if row else 0, Need(key, task, {**wait, "hint": hint})))
    alerts = await open_alerts(context, node.replica.store.root)
    silent = [
        Need(key_of(one.subject), None, one.wait)
        for one in alerts
        if _is_silent(context, one.subject)
    ]
    return [*silent, *(need for _, need in sorted(dated, reverse=True))][:NEEDS_MAX]


def _is_silent(context: Context, alert: str) -> bool:
    """Whether a stored alert reaches no channel by itself, as escalations and outages do."""
    replica = context.node.replica
    item = id_bytes(alert)
    assert item is not None
    reader = read_fields(replica, item)
    members = replica.entry_store.ledger.members()
    is_outage = reader.register(NS_SELF, "about") in [member.hex() for member in members]
    return not is_outage and not reader.register(NS_PLAIN, ESCALATES)


def needs_notice(context: Context, survey: Survey, new: Sequence[Need], total: int) -> Notice:
    """Describe the *new* ones of *total* needs, those that hold up most first."""
    replica = context.node.replica
    # Far fewer fit into the message, and each count costs a search.
    held = {need.key: survey.holds_up(need.task) if need.task else 0 for need in new[:100]}
    entries = []
    for need in sorted(new[:100], key=lambda need: -held[need.key]):
        wait = redacted(replica, need.wait)
        what = by_machine(wait["message"])
        what = f"{KINDS[wait['code']][0]}: {what}" if wait["code"] in KINDS else what
        lines = [what]
        if need.task is not None:
            task = reference(replica, need.task)
            note = holds_up(held[need.key])
            lines = [f"{_named(task)}{note and f' ({note})'}", f"  {what}"]
        lines += [f"  → {wait['hint']}"] if wait["hint"] else []
        if need.task and len(new) > 1 and (link := link_of(context.node, id_text(need.task))):
            lines.append(f"  {link}")
        entries.append(lines)
    text = f"{len(new):,} things need a person"
    if len(new) == 1:
        text = f"needs a person: {_line(entries[0].pop(0))}"
    text += f", besides {total - len(new):,} from before" if total > len(new) else ""
    only = id_text(new[0].task) if len(new) == 1 and new[0].task else None
    key = key_of(*sorted(need.key for need in new))
    return Notice(key, text, _details(entries, len(new)), only)


async def activity(context: Context, survey: Survey) -> Activity:
    found = Activity.RUN_OUT
    slices = TimeSlices(context.node)
    for task in survey.tasks:
        own = _activity_of(context, survey, task)
        if own is Activity.BUSY:
            return own
        found = own if own is Activity.IDLE else found
        await slices.next()
    return found


def _activity_of(context: Context, survey: Survey, task: WorknodeId) -> Activity:
    node = context.node
    now_ms = context.node.now().wall_ms
    stage = node.tasks.stage(task, now_ms)
    row = node.tasks.row(task)
    code = survey.found[task].wait["code"] if task in survey.found else None
    if row is None:
        return Activity.RUN_OUT
    if stage is Stage.RUNNING and row.holder and is_by_agent(node.replica, task, row.holder):
        return Activity.IDLE if is_lease_expired(context, task) else Activity.BUSY
    if stage is Stage.READY and code not in {"budget", TENANT_BUDGET}:
        return Activity.IDLE
    if stage in {Stage.REVIEW, Stage.LANDING}:
        # What it waits for, such as its check, is busy in its place.
        is_moving = code != "suspended" and not node.tasks.links.prerequisites(task)
        is_moving = is_moving and not survey.needs_person(task)
    else:
        is_moving = stage is Stage.WAITING and 0 < row.retry_ms - now_ms < LASTING_MS
    return Activity.BUSY if is_moving else Activity.RUN_OUT


async def latest_run_ms(context: Context, after_ms: int) -> int:
    """Return when an agent last began a run or reported on one, or *after_ms* if that is later."""
    if (index := await lagging_index(context.node)) is None:
        return after_ms
    return index.rows(_LATEST_RUN, after_ms)[0][0] or after_ms


async def report_notice(context: Context, since_ms: int, *, is_idle: bool) -> Notice:
    """Give the report in brief. The key changes with the tasks' stages, not with further runs."""
    from mesh.features.reporting import handlers  # noqa: PLC0415 - few nodes send reports

    args: ReportArgs = {"node": None, "since": iso(since_ms), "until": None, "queue": False}
    whole = cast("Report", await handlers.report(context, args))
    report = redacted(context.node.replica, whole)
    why = "no agent takes the remaining tasks" if is_idle else "the work has run out"
    lines = [[line] for line in _report_lines(report)]
    key = key_of(*(f"{stage} {count}" for stage, count in report["work"]["by_stage"].items()))
    return Notice(key, f"{why}: {progress(report['work'])}", _details(lines, len(lines)))


def _report_lines(report: Report) -> Iterator[str]:
    urgent = [cause for cause in report["causes"] if cause["needs_person"]]
    urgent.sort(key=lambda cause: (not cause["is_alert"], -(cause["holds_up"] or 0)))
    since = (report["since"] or "")[:16].replace("T", " ")
    if stale := report["stale"]:
        yield f"warning: {stale['message']}"
    for goal in report["goals"][:_LISTED_MAX]:
        yield f"goal {_named(goal)}: {goal['judgement']['summary']}"
    yield f"done since {since} UTC: {report['work']['finished']}"
    if report["usage"]["runs"]:
        yield f"usage: {_usage(report['usage'])}"
    for model in report["models"][:_LISTED_MAX]:
        yield f"  {model_name(model)}: {_usage(model['usage'])}; {model_outcomes(model)}"
    if urgent:
        yield "needs a person:"
    elif not stale:
        yield "nothing needs a person"
    yield from _listed(map(_urgent_cause, urgent))
    if flagged := report["flagged"]:
        yield "flagged:"
        yield from _listed(f"{_named(task)}: {task['flags'][0]['message']}" for task in flagged)
    if report["reverted"]:
        yield "reverted:"
        yield from _listed(map(_named, report["reverted"]))
    if done := [task for task in report["last"] if not task["is_check"]]:
        yield "done:"
        yield from _listed(map(_named, done))


def _listed(lines: Iterable[str]) -> list[str]:
    listed = [f"  {line}" for line in lines]
    more = len(listed) - _LISTED_MAX
    return [*listed[:_LISTED_MAX], f"  and {more:,} more"] if more > 0 else listed


def _usage(usage: Usage) -> str:
    if (estimate := usage.get("estimated_cost_usd")) is not None:
        return f"{counted(usage['runs'], 'run')}, an estimated ${estimate:,.2f}"
    cost = "" if usage["cost_usd"] is None else f", ${usage['cost_usd']:,.2f}"
    if cost and usage["unpriced_runs"]:
        cost += " or more"
    return counted(usage["runs"], "run") + cost


def _urgent_cause(cause: Cause) -> str:
    text = by_machine(headline(cause))
    return f"{text}; {holds_up(cause['holds_up'])}" if cause["holds_up"] else text


def _named(task: WorknodeRef) -> str:
    return f"{task['short']}  {_line(task['title'].strip(), _TITLE_CHARACTERS_MAX)}"


def _line(text: str, size: int = _LINE_CHARACTERS_MAX) -> str:
    """Return *text* as one line, so that it cannot pass for another entry."""
    line = " ".join(text.splitlines())
    return line if len(line) <= size else f"{line[: size - 1]}…"


def _details(entries: Sequence[Sequence[str]], total: int) -> str:
    """Join as many *entries* as fit, and count the rest of *total*."""
    texts = list[str]()
    room = DETAILS_CHARACTERS_MAX
    for entry in entries:
        text = "\n".join(map(_line, entry))
        if (room := room - len(text) - 1) < 0:
            break
        texts.append(text)
    return "\n".join([*texts, f"and {total - len(texts):,} more"] if total > len(texts) else texts)
