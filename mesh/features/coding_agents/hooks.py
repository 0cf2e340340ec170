"""
What a node has to say to a coding agent at the moments of its session.

At the start what `prime` says; before a tool is used that a claim was lost; after an error what
solved it before; at the stop that tasks are still held. Each of these once: an agent that is told
the same at every turn stops listening, or cannot stop.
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

#: Sessions of which it is known what they were told; those that were heard last.
SESSIONS_MAX: Final = 1_024
#: An agent that may have compacted its context is primed again at most this often.
REPRIME_MS_MIN: Final = 1_800_000
_MESSAGES_MAX: Final = 3
#: Tasks that are named at once; agents cut what is longer than some 10,000 characters.
_NAMED_MAX: Final = 8
#: What an agent has done itself is no news to it.
_OWN_ACTS: Final = frozenset({RELEASED, FAILED})


@define
class _Known:
    """What one session was told."""

    #: The tasks that it was seen to hold, with the claim.
    held: dict[WorknodeId, Step] = field(factory=dict)
    reminded: set[WorknodeId] = field(factory=set)
    #: What became of its claims, and has not been said yet.
    news: list[str] = field(factory=list)
    #: For each subagent, how much of that news it has received.
    subagents: dict[str, int] = field(factory=dict)
    is_compacted: bool = False
    primed_ms: int | None = None
    messages: set[WorknodeId] = field(factory=set)


class _Sessions(dict[str, _Known]):
    """The sessions of one node, least recently used first."""


class HookResult(TypedDict):
    """The text to show the agent, and whether to block its current action."""

    text: str
    halts: bool


async def hook(context: Context, args: HookArgs) -> HookResult:
    """The text for the agent, empty if there is nothing to say, and whether it is to halt."""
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


async def _release_all(context: Context, known: _Known) -> None:
    for task in known.held:
        await context.submit([ReleaseTask(task)])


def _tell_subagent(known: _Known, subagent: str, moment: str) -> HookResult:
    """Stop a subagent once for a lost claim, but keep that news and all messages for its parent."""
    news = known.news[known.subagents.get(subagent, 0) :]
    if moment != USE or not news:
        return {"text": "", "halts": False}
    known.subagents[subagent] = len(known.news)
    return {"text": _bad_news(news), "halts": True}


async def _refused(context: Context, args: HookArgs) -> str:
    """Why the files that a tool is to change are not to be changed, each time that it is tried."""
    folder = args["folder"] or "/"
    paths = (in_repository(folder, path) for path in args["paths"])
    try:
        await refuse(context, [path for path in paths if path is not None])
    except PlanViolation as error:
        return f"{error.message}. {error.hint}."
    return ""


async def _mail(context: Context, known: _Known) -> str:
    """Messages that have come since the session was heard last."""
    new = [one for one in await unread(context) if one not in known.messages]
    known.messages.update(new)
    views = [message_view(context, one) for one in new[:_MESSAGES_MAX]]
    told = (f"{_plain(one['from'])} says: {_quoted(one['text'])}." for one in views)
    return " ".join([*told, "`mesh inbox` marks it as read."]) if views else ""


def _quoted(text: object) -> str:
    return f'"{_plain(text)}"'


def _plain(text: object) -> str:
    """On one line, without what could end a quotation, and not longer than a paragraph."""
    return " ".join(str(text).replace('"', "'").split())[:500]


def _known(node: Node, session: str) -> _Known:
    every = node.services.get(_Sessions)
    # Whoever was heard last stands last.
    every[session] = known = every.pop(session, None) or _Known()
    if len(every) > SESSIONS_MAX:
        del every[next(iter(every))]
    return known


def _held(context: Context, caller: Caller) -> dict[WorknodeId, Step]:
    """The tasks that *caller* holds."""
    replica = context.node.replica
    held = ((task, replica.store.course(task).holder) for task in context.node.tasks.claimed())
    return {task: by for task, by in held if by is not None and caller.has_made(replica, by)}


def _session(context: Context, names: tuple[str, ...]) -> str:
    """
    Which of the names that a session may go by is the one with which it has claimed.

    A hook may see another environment than the commands that the agent types. One that has just
    lost its only claim goes by the same name as before.
    """
    every = context.services.get(_Sessions)
    holding = (name for name in names if _held(context, Caller.of(evolve(context, session=name))))
    heard = (name for name in names if name in every and (every[name].held or every[name].news))
    return next(chain(holding, heard), names[0])


def _lost(context: Context, known: _Known) -> list[str]:
    """A sentence for each claim that was lost since the session was heard last."""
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
        now = f" {_plain(who_holds(context, course.holder))} works on it." if course.holder else ""
        found.append(f"The claim on {_called(context, task)} is over: {fate}.{now}")
    known.held = held
    return found


def _bad_news(news: list[str]) -> str:
    more = len(news) - _NAMED_MAX
    rest = [f"So are {more} more."] if more > 0 else []
    return " ".join([*news[:_NAMED_MAX], *rest, "`mesh ready` lists what is free."])


def _is_by(result: Step, claim: Step) -> bool:
    return result.attempt == claim.attempt and result.session == claim.session


def _called(context: Context, task: WorknodeId) -> str:
    replica = context.node.replica
    return f"{short_id(replica, task)} {_quoted(title_of(replica, task))}"


def _reminder(context: Context, known: _Known) -> str:
    new = [task for task in known.held if task not in known.reminded]
    known.reminded = set(known.held)
    if not new:
        return ""
    names = ", ".join(_called(context, task) for task in new[:_NAMED_MAX])
    names += f", and {len(new) - _NAMED_MAX} more" if len(new) > _NAMED_MAX else ""
    return (
        f"Still held by this session, so that nobody else takes it: {names}. "
        "`mesh done ID` finishes a task, `mesh release ID --note …` hands it over. "
        "To keep it for later is fine, too; this is said once."
    )


def _solved(fixes: list[RememberedView]) -> str:
    if not fixes:
        return ""
    fix = _quoted(fixes[0]["fix"])
    return f"This error was solved before (`mesh show {fixes[0]['short']}`): {fix}"
