"""The agent-independent summary of a run, and the interface of the profiles that produce it."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import pairwise
from typing import Any, Final

from attrs import define, field, frozen

from mesh.core.allowances import Allowance
from mesh.runs.outcomes import Fault
from mesh.worker.agents.conversations import Conversation
from mesh.worker.agents.metering import NOTHING, Counts
from mesh.worker.agents.requests import Request
from mesh.worker.clock import Clock
from mesh.worker.confinement import STATE_FOLDER
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.logins import Login

#: Of a longer answer, the end is kept.
ANSWER_CHARACTERS_MAX: Final = 200_000
REFUSALS_MAX: Final = 20
_STATE: Final = Conversation(STATE_FOLDER, ".+", clean=lambda _: None)

_LOGIN: Final = re.compile(
    r"unauthori[sz]ed|authenticat|api[ _-]?key|not logged in|/login|sign in again|auth method",
    re.IGNORECASE,
)
_QUOTA: Final = re.compile(
    r"quota|usage[ _]limit|rate[ _]limit|too many requests|credit balance|billing"
    r"|out of credits|spend cap",
    re.IGNORECASE,
)
_CAPACITY: Final = re.compile(
    r"overloaded|high demand|\b(?:at|no) capacity|(?:service|temporarily) unavailable",
    re.IGNORECASE,
)
_MODEL: Final = re.compile(
    r"model.{0,80}(?:not[ _]?found|not exist|not supported|retired|decommissioned)"
    r"|(?:unknown|invalid|unsupported) model",
    re.IGNORECASE,
)
_NETWORK: Final = re.compile(
    r"unable to connect|connection (?:error|refused|failed)|fetch failed|error sending request"
    r"|waiting for network",
    re.IGNORECASE,
)
_TOO_LONG: Final = re.compile(
    r"(?<!took )(?<!for )too long|too large"
    r"|context[ _]?(?:window|length|overflow)|token count.{0,40}exceeds",
    re.IGNORECASE,
)
_CUT_OFF: Final = re.compile(r"max_output_tokens", re.IGNORECASE)
_STATUS: Final = re.compile(r"\b(?:status|code|error)\W{0,4}([45]\d\d)\b", re.IGNORECASE)


@frozen
class AgentError:
    """
    An error that a coding agent reported, with the model provider's HTTP status if known.

    *is_of_request* if the agent's events say that a request failed, and not the agent itself.
    """

    message: str
    status: int | None = None
    is_of_request: bool = False

    def is_refusal(self, *, has_begun: bool) -> bool:
        """Whether the provider has failed a request for no known reason, in whatever words."""
        if self.fault is not None or self.is_overflow or _CUT_OFF.search(self.message):
            return False
        return self.is_of_request or self.is_outage or self._status is not None or not has_begun

    @property
    def fault(self) -> Fault | None:
        """What the error's status or text shows to be wrong, other than the task; else None."""
        status = self._status
        if status == 401:
            return Fault.LOGIN
        if status in {503, 529} or _CAPACITY.search(self.message):
            return Fault.CAPACITY
        if status in {402, 429} or _QUOTA.search(self.message):
            return Fault.QUOTA
        if status == 404 or _MODEL.search(self.message):
            return Fault.MODEL
        if status == 403 or _LOGIN.search(self.message):
            return Fault.LOGIN
        return Fault.NETWORK if _NETWORK.search(self.message) else None

    @property
    def is_outage(self) -> bool:
        """Whether this error shows that the provider has failed, which a task might cause."""
        return (self._status or 0) >= 500 or "stream disconnected" in self.message.lower()

    @property
    def is_overflow(self) -> bool:
        """Whether the conversation has become too long for the model."""
        if self.fault is not None or (self._status or 0) >= 500:
            return False
        return bool(self._status == 413 or _TOO_LONG.search(self.message))

    @property
    def _status(self) -> int | None:
        match = _STATUS.search(self.message)
        return self.status or (int(match[1]) if match else None)


@define
class Transcript:
    """
    A summary of a coding agent's turn so far, built from its JSON events.

    Attributes:
        answer: The agent's latest message, unless it has used a tool since.
        totals: The usage of the whole session, from agents that report that.
        summed: The part of this turn's usage that *totals* are sure to hold.
        by_model: The totals of this turn for each model, from agents that report those.
        requests: Those that the events tell of, by key.
        free_models: The names of `mesh.freeModel`.
        aborted: Why the program stopped the model, although it reports a regular end.
        omits_usage: Whether the events miss the requests of a subagent.
        refusals: The tools that it was not allowed to use.
        reset_at_s: When its exhausted quota resets, in Unix seconds.
        allowances: What its events last said of its subscription.
        retrying: The error of a request that it is silently waiting to repeat.
        reconnections: How often it has said that it still waits for the network.
        has_responded: Whether the model has, for agents that count tokens only at the end.
        has_ended: Whether it has reported the regular end of its turn.
        is_fatal: Whether it keeps retrying `error`, which will not go away soon.
    """

    answer: str = ""
    session: str | None = None
    model: str | None = None
    input_tokens: int | None = None
    cached_tokens: int | None = None
    output_tokens: int | None = None
    cost_usd: float | None = None
    totals: Counts | None = None
    refusals: list[str] = field(factory=list)
    error: AgentError | None = None
    reset_at_s: float | None = None
    retrying: str | None = None
    reconnections: int = 0
    has_responded: bool = False
    has_ended: bool = False
    is_fatal: bool = False
    summed: Counts = NOTHING
    by_model: dict[str, Counts] = field(factory=dict)
    requests: dict[str, Request] = field(factory=dict)
    free_models: frozenset[str] = frozenset()
    aborted: str | None = None
    omits_usage: bool = False
    #: Whether the agent has replaced its conversation with a summary.
    is_compacted: bool = False
    #: Whether a subscription's allowance was used up, and paid credits served instead.
    #: Whether it has gone on after an error, for which it still exits with 1.
    has_recovered: bool = False
    allowances: tuple[Allowance, ...] = ()

    @property
    def own(self) -> Counts:
        return Counts(self.input_tokens, self.cached_tokens, self.output_tokens, self.cost_usd)

    @property
    def has_begun(self) -> bool:
        """Whether the model has taken this turn's prompt."""
        return self.has_responded or bool(self.own.tokens or self.answer.strip())

    def set_answer(self, text: str) -> None:
        self.answer = text[-ANSWER_CHARACTERS_MAX:]

    def record_refusal(self, tool: str) -> None:
        if tool[:80] not in self.refusals and len(self.refusals) < REFUSALS_MAX:
            self.refusals.append(tool[:80])

    def add_tokens(self, *, fresh: int, cached: int, output: int) -> None:
        self.input_tokens = (self.input_tokens or 0) + max(0, fresh)
        self.cached_tokens = (self.cached_tokens or 0) + cached
        self.output_tokens = (self.output_tokens or 0) + output

    def reset_tokens(self) -> None:
        """Clear the token counts summed so far, before the agent's final totals replace them."""
        self.input_tokens = None
        self.cached_tokens = None
        self.output_tokens = None


@frozen
class Launch:
    """
    The settings from which a coding agent's command line is built.

    Attributes:
        mcp_server: The command that starts this program's MCP server.
        git: The checkout's git directories, some of which the agent must write to commit.
        is_confined: Whether it runs in the worker's sandbox, and so needs none of its own.
        arguments: The user's own, which follow the profile's.
        shared_variables: Patterns for the variables that the user has allowed to commands.
    """

    model: str | None
    mcp_server: tuple[str, ...]
    git: Layout | None = None
    is_confined: bool = False
    arguments: tuple[str, ...] = ()
    shared_variables: tuple[str, ...] = ()

    def private(self, *keys: str) -> list[str]:
        """Return those of the variables *keys* that are set, and that no command is to see."""
        patterns = " ".join(self.shared_variables).replace(",", " ").split()
        return [
            name
            for name in dict.fromkeys(keys)
            if os.environ.get(name) and not any(fnmatchcase(name, it) for it in patterns)
        ]

    def default(self, option: str, *values: str, unless: Sequence[str] = ()) -> list[str]:
        """Return *option* with its *values*, or nothing if the user gives it or one of *unless*."""
        given = {argument.partition("=")[0] for argument in self.arguments}
        return [option, *values] if given.isdisjoint((option, *unless)) else []

    @property
    def given_model(self) -> str | None:
        """The model that the user's own arguments name."""
        words = [part for argument in self.arguments for part in argument.split("=", 1)]
        return next((name for option, name in pairwise(words) if option in {"--model", "-m"}), None)

    @property
    def model_option(self) -> list[str]:
        return self.default("--model", self.model, unless=["-m"]) if self.model else []


def escape_mentions(prompt: str, *, after: str = "") -> str:
    """
    Keep a program from attaching the file whose name follows an `@` in the prompt.

    *after* is a look-behind that limits which signs it reads so. It passes the backslash on.
    """
    escaped, count = re.subn(f"{after}@", r"\\@", prompt)
    note = (
        "\nA backslash before an at sign in this message is an escape, and not part of the text.\n"
    )
    return escaped + note if count else prompt


def _ignore(_transcript: Transcript, _line: str) -> None:
    return


def _no_variables(_launch: Launch) -> Mapping[str, str]:
    return {}


@frozen
class Profile:
    """
    How to start one kind of coding agent and parse its output.

    The prompt goes to its standard input.

    Attributes:
        permissions: What the command line allows, in a sentence for `--dry-run`.
        read_event: Parses one JSON object from standard output, of any shape. Without it, that
            output is the answer.
        read_log: Parses one line of standard error.
        resume: Returns the further arguments that continue a session.
        escape: Protects a prompt from syntax that the program would interpret.
        hides_cut_off: Whether its events do not tell when an answer hit the output limit.
        variables: Returns variables for its environment, unless the user has set them.
        missing_allowances: Asks for the allowances that a run's reports have left out.
        login: What it needs in a sandbox.
        conversation: What a sandbox keeps of its home. By default, the folder of a `custom` agent.
    """

    name: str
    permissions: str
    argv: Callable[[Launch], list[str]]
    read_event: Callable[[Transcript, Mapping[str, Any]], None] | None
    read_log: Callable[[Transcript, str], None] = _ignore
    resume: Callable[[str], list[str]] | None = None
    escape: Callable[[str], str] = str
    hides_cut_off: bool = False
    variables: Callable[[Launch], Mapping[str, str]] = _no_variables
    missing_allowances: Callable[[Sequence[Allowance], Clock], list[Allowance]] | None = None
    login: Login = field(factory=Login)
    conversation: Conversation = _STATE

    def take_over(self, session: str) -> list[str]:
        """Return the interactive command that resumes *session*."""
        words = self.resume(session) if self.resume else ()
        return [self.name, *(word for word in words if word != "-")]

    def encode(self, prompt: str) -> bytes:
        return self.escape(prompt).encode(errors="replace")


def number(document: object, *path: str) -> float | None:
    """Return the non-negative number at the key *path* in nested JSON objects, or None."""
    for key in path:
        document = document.get(key) if isinstance(document, dict) else None
    return document if isinstance(document, int | float) and 0 <= document < 10**12 else None


def count(document: object, *path: str) -> int:
    """Return the non-negative integer at the key *path* in nested JSON objects, or 0."""
    return int(number(document, *path) or 0)
