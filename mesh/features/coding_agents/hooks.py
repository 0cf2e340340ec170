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
from mesh.core.bounded import drop_oldest
from mesh.core.errors import PlanViolation
from mesh.core.writes import ReleaseTask
from mesh.features.agents.claim_views import Caller, claim_outcome, holder_name
from mesh.features.coding_agents.briefing import text_of
from mesh.features.coding_agents.hook_formats import (
    ACCEPT_PRE_TOOL_MESSAGES,
    COMPACT,
    END,
    PROMPT,
    START,
    STOP,
    USE,
    USED,
    moment_of,
)
from mesh.features.coding_agents.prime import prime, trusted_unread
from mesh.features.memory.handlers import RememberedView, known_fixes
from mesh.features.memory.messages import message_view
from mesh.features.policy.file_scopes import in_repository
from mesh.features.policy.plans import check_paths
from mesh.node.node import Node
from mesh.operations.args import HookArgs
from mesh.operations.context import Context
from mesh.worknode.lookup.names import short_id, title_of
from mesh.worknode.state.task_state import COMPLETED, FAILED, RELEASED, Step

#: Sessions whose state is kept; the least recently used are dropped.
SESSIONS_MAX: Final = 1_024
#: An agent that may have compacted its context is primed again at most this often.
REPRIME_MS_MIN: Final = 1_800_000
_MESSAGES_MAX: Final = 3
#: Tasks named in one response. Agents truncate at about 10,000 characters.
_NAMED_MAX: Final = 8
#: Outcomes that the agent caused itself, and need not be reported.
_OWN_OUTCOMES: Final = frozenset({RELEASED, FAILED})


@define
class _SessionState:
    """The hook state of one coding agent session: its claims and the notices that it has had."""

    #: Its claims as of the previous hook call.
    claims: dict[WorknodeId, Step] = field(factory=dict)
    reminded: set[WorknodeId] = field(factory=set)
    #: Lost claims that have not been reported yet.
    notices: list[str] = field(factory=list)
    #: For each subagent, how much of that news it has received.
    subagents: dict[str, int] = field(factory=dict)
    is_compacted: bool = False
    primed_ms: int | None = None
    messages: set[WorknodeId] = field(factory=set)


class _Sessions(dict[str, _SessionState]):
    """The hook state of each coding agent session on this node, least recently used first."""


class HookResult(TypedDict):
    """A hook's response: text for the coding agent, and whether to block its current action."""

    text: str
    halts: bool


async def hook(context: Context, args: HookArgs) -> HookResult:
    """
    Handle a coding agent's hook event, such as session start or an upcoming tool call.

    Returns the text to show the agent, which may be empty, and whether to block its action.
    """
    moment = moment_of(args["event"])
    session = _session(context, (context.session, *args["others"]))
    context = evolve(context, session=session)
    state = _session_state(context.node, session)
    state.notices += _lost_claims(context, state)
    if moment == USE and (violation := await _plan_violation(context, args)):
        return {"text": violation, "halts": True}
    if args["subagent"] and moment != USED:
        return _subagent_response(state, args["subagent"], moment)
    text = ""
    halts = moment == STOP
    now_ms = context.node.now().mono_ms
    accepts_messages = moment == PROMPT or (
        moment == USE and args["tool"] in ACCEPT_PRE_TOOL_MESSAGES
    )
    if moment == COMPACT:
        is_recent = state.primed_ms is not None and now_ms - state.primed_ms < REPRIME_MS_MIN
        state.is_compacted |= not (args["unsure"] and is_recent)
    elif moment in {USE, PROMPT} and state.notices:
        text = _lost_claims_text(state.notices)
        halts = moment == USE
        state.notices = []
        state.subagents = {}
    elif moment == START or (accepts_messages and state.is_compacted):
        text = text_of(await prime(context, {"under": None}))
        state.is_compacted = False
        state.primed_ms = now_ms
    elif moment == USED and args["text"]:
        text = _known_fix_text(await known_fixes(context, args["text"]))
    elif accepts_messages:
        text = await _new_messages(context, state)
    elif moment == STOP and not args["again"]:
        text = " ".join(
            filter(None, [_reminder(context, state), await _new_messages(context, state)])
        )
    elif moment == END and sessions.is_detected(session) and not sessions.is_person(session):
        await _release_all(context, state)
    return {"text": text, "halts": bool(text) and halts}


async def _release_all(context: Context, state: _SessionState) -> None:
    for task in state.claims:
        await context.submit([ReleaseTask(task)])


def _subagent_response(state: _SessionState, subagent: str, moment: str) -> HookResult:
    """
    Block a subagent's tool call once if its parent agent has lost its claim on a task.

    The notice stays queued, as do all messages, so that the parent agent still receives them.
    """
    notices = state.notices[state.subagents.get(subagent, 0) :]
    if moment != USE or not notices:
        return {"text": "", "halts": False}
    state.subagents[subagent] = len(state.notices)
    return {"text": _lost_claims_text(notices), "halts": True}


async def _plan_violation(context: Context, args: HookArgs) -> str:
    """
    Return why a plan forbids this edit.

    The result is empty if the edit is allowed. Unlike other notices, it is repeated on every try.
    """
    folder = args["folder"] or "/"
    paths = (in_repository(folder, path) for path in args["paths"])
    try:
        await check_paths(context, [path for path in paths if path is not None])
    except PlanViolation as error:
        return f"{error.message}. {error.hint}."
    return ""


async def _new_messages(context: Context, state: _SessionState) -> str:
    """Return, as text for a coding agent, the unread messages that no hook has shown it yet."""
    new = [message for message in await trusted_unread(context) if message not in state.messages]
    state.messages.update(new)
    views = [message_view(context, message_id) for message_id in new[:_MESSAGES_MAX]]
    sentences = (f"{_one_line(view['from'])} says: {_quoted(view['text'])}." for view in views)
    return " ".join([*sentences, "`mesh inbox` marks it as read."]) if views else ""


def _quoted(text: object) -> str:
    return f'"{_one_line(text)}"'


def _one_line(text: object) -> str:
    """Return *text* on one line, truncated, and without characters that could end a quotation."""
    return " ".join(str(text).replace('"', "'").split())[:500]


def _session_state(node: Node, session: str) -> _SessionState:
    states = node.services.get(_Sessions)
    # Reinsert the session to mark it as the most recently used.
    states[session] = state = states.pop(session, None) or _SessionState()
    drop_oldest(states, SESSIONS_MAX)
    return state


def _claims_of(context: Context, caller: Caller) -> dict[WorknodeId, Step]:
    """Return the tasks that *caller* has claimed."""
    claims = context.node.tasks.claims_of(caller.author)
    return {task: claim for task, claim in claims.items() if claim.session == caller.session}


def _session(context: Context, names: tuple[str, ...]) -> str:
    """
    Return which of the candidate *names* for a coding agent's session has its task claims.

    There are several candidates because a hook may see different environment variables than the
    agent's own commands. A session that has just lost its only claim keeps the name it had.
    """
    states = context.services.get(_Sessions)
    holding = (
        name for name in names if _claims_of(context, Caller.of(evolve(context, session=name)))
    )
    active = (
        name for name in names if name in states and (states[name].claims or states[name].notices)
    )
    return next(chain(holding, active), names[0])


def _lost_claims(context: Context, state: _SessionState) -> list[str]:
    """Return a notice for each task claim that the agent has lost since its last hook call."""
    replica = context.node.replica
    caller = Caller.of(context)
    claims = _claims_of(context, caller)
    notices = []
    for task, earlier in state.claims.items():
        task_state = replica.store.task_state(task)
        # A pruning may have changed the claim's dot.
        claim = task_state.claims.get((caller.author, earlier.attempt), earlier)
        outcome = claim_outcome(task_state, claim)
        if task in claims or outcome is None or outcome in _OWN_OUTCOMES:
            continue
        if (
            outcome == COMPLETED
            and task_state.result is not None
            and _is_by(task_state.result, claim)
        ):
            continue
        successor = (
            f" {_one_line(holder_name(context, task_state.holder))} is working on it."
            if task_state.holder
            else ""
        )
        notices.append(f"Your claim on {_label(context, task)} has ended: {outcome}.{successor}")
    state.claims = claims
    return notices


def _lost_claims_text(notices: list[str]) -> str:
    more = len(notices) - _NAMED_MAX
    rest = [f"{more} more claims have ended."] if more > 0 else []
    return " ".join([*notices[:_NAMED_MAX], *rest, "`mesh ready` lists the available tasks."])


def _is_by(result: Step, claim: Step) -> bool:
    return result.attempt == claim.attempt and result.session == claim.session


def _label(context: Context, task: WorknodeId) -> str:
    replica = context.node.replica
    return f"{short_id(replica, task)} {_quoted(title_of(replica, task))}"


def _reminder(context: Context, state: _SessionState) -> str:
    new = [task for task in state.claims if task not in state.reminded]
    state.reminded = set(state.claims)
    if not new:
        return ""
    names = ", ".join(_label(context, task) for task in new[:_NAMED_MAX])
    names += f", and {len(new) - _NAMED_MAX} more" if len(new) > _NAMED_MAX else ""
    return (
        f"This session still has claims, so no one else can take: {names}. `mesh done ID` "
        "finishes a task, and `mesh release ID --note …` hands it over. Keeping a claim for "
        "later is fine too; this reminder appears once."
    )


def _known_fix_text(fixes: list[RememberedView]) -> str:
    if not fixes:
        return ""
    fix = _quoted(fixes[0]["fix"])
    return f"This error was solved before (`mesh show {fixes[0]['short']}`): {fix}"
