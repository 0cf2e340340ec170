"""
Hook responses: what the node tells a coding agent at each point in its session.

At the start, the agent gets the `prime` briefing; before a tool call, news of lost claims; after an
error, a known fix; and when it stops, a reminder of its open claims. Each is sent once, because an
agent that gets the same text every turn ignores it or can never stop.
"""

from __future__ import annotations

from itertools import chain
from typing import Final, TypedDict

from attrs import evolve

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core import sessions
from mesh.core.errors import PlanViolation
from mesh.core.writes import ReleaseTask
from mesh.features.agents.claim_views import Caller, told, who_holds
from mesh.features.coding_agents.briefing import text_of
from mesh.features.coding_agents.hook_formats import (
    COMPACT,
    END,
    LISTEN_IN_USE,
    PROMPT,
    START,
    STOP,
    USE,
    USED,
    moment_of,
)
from mesh.features.coding_agents.prime import prime
from mesh.features.memory.handlers import RememberedView, known_fixes
from mesh.features.memory.messages import message_view, unread
from mesh.features.policy.file_scopes import in_repository
from mesh.features.policy.plans import refuse
from mesh.node.node import Node
from mesh.operations.args import HookArgs
from mesh.operations.context import Context
from mesh.worknode.names import short_id, title_of
from mesh.worknode.task_state import COMPLETED, FAILED, RELEASED, Step

#: Sessions whose state is kept; the least recently used are dropped.
SESSIONS_MAX: Final = 1_024
#: An agent that may have compacted its context is primed again at most this often.
REPRIME_MS_MIN: Final = 1_800_000
_MESSAGES_MAX: Final = 3
#: Tasks named in one response. Agents truncate at about 10,000 characters.
_NAMED_MAX: Final = 8
#: Outcomes that the agent caused itself, and need not be reported.
_OWN_ACTS: Final = frozenset({RELEASED, FAILED})


@define
class _SessionState:
    """What one session has been told."""

    #: Its claims as of the previous hook call.
    held: dict[WorknodeId, Step] = field(factory=dict)
    reminded: set[WorknodeId] = field(factory=set)
    #: Lost claims that have not been reported yet.
    news: list[str] = field(factory=list)
    #: For each subagent, how much of that news it has received.
    subagents: dict[str, int] = field(factory=dict)
    is_compacted: bool = False
    primed_ms: int | None = None
    messages: set[WorknodeId] = field(factory=set)


class _Sessions(dict[str, _SessionState]):
    """The sessions of one node, least recently used first."""


class HookResult(TypedDict):
    """The text to show the agent, and whether to block its current action."""

    text: str
    halts: bool


async def hook(context: Context, args: HookArgs) -> HookResult:
    """Return the text for the agent, which may be empty, and whether to block its action."""
    moment = moment_of(args["event"])
    session = _session(context, (context.session, *args["others"]))
    context = evolve(context, session=session)
    known = _known(context.node, session)
    known.news += _lost(context, known)
    if moment == USE and (refused := await _refused(context, args)):
        return {"text": refused, "halts": True}
    if args["subagent"] and moment != USED:
        return _tell_subagent(known, args["subagent"], moment)
    text, halts, now_ms = "", moment == STOP, context.node.now().mono_ms
    listens = moment == PROMPT or (moment == USE and args["tool"] in LISTEN_IN_USE)
    if moment == COMPACT:
        is_recent = known.primed_ms is not None and now_ms - known.primed_ms < REPRIME_MS_MIN
        known.is_compacted |= not (args["unsure"] and is_recent)
    elif moment in {USE, PROMPT} and known.news:
        text, halts = _bad_news(known.news), moment == USE
        known.news, known.subagents = [], {}
    elif moment == START or (listens and known.is_compacted):
        text, known.is_compacted = text_of(await prime(context, {"under": None})), False
        known.primed_ms = now_ms
    elif moment == USED and args["text"]:
        text = _solved(await known_fixes(context, args["text"]))
    elif listens:
        text = await _mail(context, known)
    elif moment == STOP and not args["again"]:
        text = " ".join(filter(None, [_reminder(context, known), await _mail(context, known)]))
    elif moment == END and sessions.is_found(session) and not sessions.is_person(session):
        await _release_all(context, known)
    return {"text": text, "halts": bool(text) and halts}


async def _release_all(context: Context, known: _SessionState) -> None:
    for task in known.held:
        await context.submit([ReleaseTask(task)])


def _tell_subagent(known: _SessionState, subagent: str, moment: str) -> HookResult:
    """Stop a subagent once for a lost claim, but keep that news and all messages for its parent."""
    news = known.news[known.subagents.get(subagent, 0) :]
    if moment != USE or not news:
        return {"text": "", "halts": False}
    known.subagents[subagent] = len(known.news)
    return {"text": _bad_news(news), "halts": True}


async def _refused(context: Context, args: HookArgs) -> str:
    """Return why the plan forbids this edit, if it does. Unlike news, this is repeated."""
    folder = args["folder"] or "/"
    paths = (in_repository(folder, path) for path in args["paths"])
    try:
        await refuse(context, [path for path in paths if path is not None])
    except PlanViolation as error:
        return f"{error.message}. {error.hint}."
    return ""


async def _mail(context: Context, known: _SessionState) -> str:
    """Return the messages that arrived since the session's previous hook call."""
    new = [one for one in await unread(context) if one not in known.messages]
    known.messages.update(new)
    views = [message_view(context, one) for one in new[:_MESSAGES_MAX]]
    told = (f"{_plain(one['from'])} says: {_quoted(one['text'])}." for one in views)
    return " ".join([*told, "`mesh inbox` marks it as read."]) if views else ""


def _quoted(text: object) -> str:
    return f'"{_plain(text)}"'


def _plain(text: object) -> str:
    """Return *text* on one line, truncated, and without characters that could end a quotation."""
    return " ".join(str(text).replace('"', "'").split())[:500]


def _known(node: Node, session: str) -> _SessionState:
    every = node.services.get(_Sessions)
    # Reinsert the session to mark it as the most recently used.
    every[session] = known = every.pop(session, None) or _SessionState()
    if len(every) > SESSIONS_MAX:
        del every[next(iter(every))]
    return known


def _held(context: Context, caller: Caller) -> dict[WorknodeId, Step]:
    """Return the tasks that *caller* has claimed."""
    replica = context.node.replica
    held = ((task, replica.store.course(task).holder) for task in context.node.tasks.claimed())
    return {task: by for task, by in held if by is not None and caller.has_made(replica, by)}


def _session(context: Context, names: tuple[str, ...]) -> str:
    """
    Return the session alias under which the agent has claimed tasks.

    A hook may see a different environment than the agent's own commands. A session that has just
    lost its only claim keeps its previous alias.
    """
    every = context.services.get(_Sessions)
    holding = (name for name in names if _held(context, Caller.of(evolve(context, session=name))))
    heard = (name for name in names if name in every and (every[name].held or every[name].news))
    return next(chain(holding, heard), names[0])


def _lost(context: Context, known: _SessionState) -> list[str]:
    """Return a sentence for each claim lost since the session's previous hook call."""
    replica, caller = context.node.replica, Caller.of(context)
    held = _held(context, caller)
    found = []
    for task, claim in known.held.items():
        course = replica.store.course(task)
        fate = told(course, claim)
        if task in held or fate is None or fate in _OWN_ACTS:
            continue
        if fate == COMPLETED and course.result is not None and _is_by(course.result, claim):
            continue
        now = (
            f" {_plain(who_holds(context, course.holder))} is working on it."
            if course.holder
            else ""
        )
        found.append(f"Your claim on {_label(context, task)} has ended: {fate}.{now}")
    known.held = held
    return found


def _bad_news(news: list[str]) -> str:
    more = len(news) - _NAMED_MAX
    rest = [f"{more} more claims have ended."] if more > 0 else []
    return " ".join([*news[:_NAMED_MAX], *rest, "`mesh ready` lists the available tasks."])


def _is_by(result: Step, claim: Step) -> bool:
    return result.attempt == claim.attempt and result.session == claim.session


def _label(context: Context, task: WorknodeId) -> str:
    replica = context.node.replica
    return f"{short_id(replica, task)} {_quoted(title_of(replica, task))}"


def _reminder(context: Context, known: _SessionState) -> str:
    new = [task for task in known.held if task not in known.reminded]
    known.reminded = set(known.held)
    if not new:
        return ""
    names = ", ".join(_label(context, task) for task in new[:_NAMED_MAX])
    names += f", and {len(new) - _NAMED_MAX} more" if len(new) > _NAMED_MAX else ""
    return (
        f"This session still has claims, so no one else can take: {names}. `mesh done ID` "
        "finishes a task, and `mesh release ID --note …` hands it over. Keeping a claim for "
        "later is fine too; this reminder appears once."
    )


def _solved(fixes: list[RememberedView]) -> str:
    if not fixes:
        return ""
    fix = _quoted(fixes[0]["fix"])
    return f"This error was solved before (`mesh show {fixes[0]['short']}`): {fix}"
