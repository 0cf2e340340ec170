"""Rows: what coding agents are told, and what is remembered for them."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: The coding agents whose hooks are supported.
TOOLS: Final = ("claude", "codex", "cursor", "gemini", "opencode")

_MISSING: Final = (3, "no such Worknode")
_DENIED: Final = (6, "no capability covers it")

_PRIME: Final = Operation(
    "prime",
    "mesh.features.coding_agents.prime:prime",
    (Argument("under", value="ITEM", help="List only the ready tasks below this item."),),
    effect="read",
    acts=True,
    is_quiet=True,
    help="What an agent has to know to go on, in one short text.",
    text="What it holds, what is ready, what was decided and solved, and the commands. At most "
    "1,500 tokens. Where there is no mesh it says nothing, and that is no error.",
    answer="`mesh, node, agent, session, running, claims, ready, broken, blocked, "
    "ended, decisions, errors, notes`",
    may="read",
    subtree=(),
)

_CONTINUE: Final = _PRIME._replace(
    name="continue", sent_as="prime", help="The same as `prime`.", text="", answer="the same"
)

_UNDER: Final = Argument(
    "under", value="NODE", help="Where it stands, in place of the folder `memory` of the mesh."
)
_LIMIT: Final = Argument("limit", "int", default=10, least=1, most=100, help="At most so many.")
_SAID: Final = "`id, short, kind, title, status, at, by`"

_DECIDE: Final = Operation(
    "decide",
    "mesh.features.memory.handlers:decide",
    (
        Argument("question", required=True, place="QUESTION", help="What was to be decided."),
        Argument("choice", required=True, value="TEXT", help="What was chosen."),
        Argument("why", value="TEXT", help="The reason."),
        Argument(
            "rejected",
            "texts",
            default=(),
            value="TEXT",
            help="What was not chosen, and why not: `Redis: a server`. Repeatable.",
        ),
        Argument("confidence", value="0-1", help="How sure that is."),
        Argument("supersedes", value="NODE", help="A decision that does not hold any more."),
        _UNDER,
    ),
    effect="write",
    acts=True,
    help="Keep a decision, for everybody who comes to the same question.",
    text="It is related to the tasks that the caller holds.",
    answer=f"{_SAID}, `question, choice, rationale, made_by`",
    needs="CREATE",
    errors=(_MISSING, _DENIED),
    may="work",
    subtree=("under", "supersedes"),
)

_REMEMBER: Final = Operation(
    "remember",
    "mesh.features.memory.handlers:remember",
    (
        Argument("text", required=True, place="TEXT", help="What others should know."),
        _UNDER,
    ),
    effect="write",
    acts=True,
    help="Keep a note for all agents and people.",
    text="`mesh archive` takes it away again.",
    answer=f"{_SAID}, `body`",
    needs="CREATE",
    errors=(_MISSING, _DENIED),
    may="work",
    subtree=("under",),
)

_RECALL: Final = Operation(
    "recall",
    "mesh.features.memory.handlers:recall",
    (
        Argument(
            "text", place="WORDS", help="What it was about; without, the newest.", is_words=True
        ),
        Argument("kind", choices=("decision", "error", "note"), help="Only these."),
        _LIMIT,
    ),
    effect="read",
    help="Find decisions, errors and notes by their words, best first.",
    answer=f"a list of {_SAID}, with what each says",
    may="read",
    subtree=(),
)

_ERROR_ADD: Final = Operation(
    "error_add",
    "mesh.features.memory.handlers:error_add",
    (
        Argument("text", place="TEXT", file="message", help="The message, as it was printed."),
        Argument("fix", value="TEXT", help="What solved it."),
        Argument("cause", value="TEXT", help="What was behind it."),
        Argument("where", value="FILE", help="The file that it was about."),
        _UNDER,
    ),
    effect="write",
    acts=True,
    help="Keep an error, and what solved it.",
    text="The same error is kept once, whatever its paths, numbers and addresses are, and has the "
    "fix that any machine has found.",
    answer=f"{_SAID}, `error, fix, root_cause, file`, and `known`: a list of the same for errors "
    "like it that have a fix",
    needs="CREATE",
    errors=(_MISSING, _DENIED),
    may="work",
    subtree=("under",),
)

_ERROR_FIND: Final = Operation(
    "error_find",
    "mesh.features.memory.handlers:error_find",
    (
        Argument("text", place="TEXT", file="message", help="The message, as it was printed."),
        Argument("matching", value="PATTERN", help="In place of TEXT: a regular expression."),
        _LIMIT,
    ),
    effect="read",
    help="Find what solved an error before.",
    text="Paths, numbers and addresses in the message do not matter. Patterns are those of RE2, "
    "which cost no more than the text is long; they need the package google-re2 beside the node.",
    answer=f"a list of {_SAID}, `error, fix, root_cause, file, likeness`, best first",
    errors=((5, "patterns are not installed"),),
    may="read",
    subtree=(),
)

_TELL: Final = Operation(
    "tell",
    "mesh.features.memory.messages:tell",
    (
        Argument(
            "to",
            required=True,
            place="WHOM",
            help="An agent, a machine, all, or a task: whoever holds it.",
        ),
        Argument("text", required=True, place="TEXT", help="What to say."),
    ),
    effect="write",
    acts=True,
    help="Send a message to an agent, a machine, whoever holds a task, or all.",
    answer="`id, short, title, from, to, text, at, read_by`",
    needs="CREATE",
    errors=((3, "nobody is called so"), _DENIED),
    may="work",
)

_INBOX: Final = Operation(
    "inbox",
    "mesh.features.memory.messages:inbox",
    (
        Argument("node", place="MESSAGE", help="Only this one."),
        Argument("keep", "flag", default=False, help="Do not mark them as read."),
        Argument(
            "sent", "flag", default=False, help="Those that you have sent, and who read them."
        ),
    ),
    effect="read",
    acts=True,
    help="Messages to you that you have not read.",
    text="They are marked as read by you, which the sender can see.",
    answer="a list of `id, short, title, from, to, text, at, read_by`",
    needs="WRITE",
    may="read",
)

_HOOK: Final = Operation(
    "hook",
    "mesh.features.coding_agents.hooks:hook",
    (
        Argument(
            "event", required=True, place="EVENT", bytes_max=64, help="As the agent calls it."
        ),
        Argument("tool", required=True, option="--for", choices=TOOLS, help="Which agent."),
        Argument(
            "others", "texts", default=(), is_typed=False, help="Other names of the same session."
        ),
        Argument("text", is_typed=False, help="What a tool has printed that failed."),
        Argument(
            "paths", "texts", default=(), is_typed=False, help="Files that a tool is to change."
        ),
        Argument("folder", bytes_max=4_096, is_typed=False, help="Where these names begin."),
        Argument("subagent", bytes_max=256, is_typed=False, help="The subagent that is calling."),
        Argument(
            "unsure",
            "flag",
            default=False,
            is_typed=False,
            help="Whether the agent may not really be compacting its context.",
        ),
        Argument(
            "again",
            "flag",
            default=False,
            is_typed=False,
            help="Whether an agent that stops goes on by itself, or is to be left alone.",
        ),
    ),
    acts=True,
    is_quiet=True,
    help="What coding agents call at each moment of a session; `mesh setup` sees to it.",
    text="Reads the event as JSON from standard input, and prints what that agent expects. It "
    "never fails: where no node runs, the agent goes on.",
    answer="`text, halts`",
    may="work",
)

_MCP: Final = Operation(
    "mcp",
    "mesh.api.mcp.tools:mcp",
    (
        Argument(
            "message",
            required=True,
            bytes_max=5 * 1024 * 1024,
            is_typed=False,
            help="Of the protocol, as JSON text.",
        ),
        Argument(
            "process",
            bytes_max=128,
            is_typed=False,
            help="The process with which the session ends.",
        ),
        Argument("branch", bytes_max=256, is_typed=False, help="Where the caller works."),
        Argument("folder", bytes_max=4_096, is_typed=False, help="The caller's folder."),
    ),
    bytes_max=25 * 1024 * 1024,
    help="Serve the mesh as tools to an agent, by the Model Context Protocol.",
    text="Messages come on standard input, and their answers go to standard output.",
    answer="`reply`: the answer as the protocol has it, or null",
    may="read",
    subtree=(),
)

_REGISTER: Final = Operation(
    "agent_register",
    "mesh.features.events.emit:register",
    (
        Argument("role", help="What it is there for."),
        Argument("model", help="On what it runs."),
        Argument("capabilities", "texts", default=(), help="What it can do."),
    ),
    effect="write",
    acts=True,
    is_command=False,
    help="Say what an agent is, before its first claim.",
    answer="the agent's Worknode",
    needs="CREATE",
    errors=(_DENIED,),
    may="work",
)

_EMIT: Final = Operation(
    "emit",
    "mesh.features.events.emit:emit",
    (
        Argument("type", required=True, place="TYPE", help="What has happened: `review.done`."),
        Argument("data", value="JSON", help="More of it, as JSON text."),
        Argument("about", value="NODE", help="The Worknode that it concerns."),
    ),
    effect="write",
    acts=True,
    help="Tell everybody that something has happened.",
    text="Who follows hears that a report of this title was created below `events`. A trigger "
    "hears of it by the condition `kind = report and title = TYPE`.",
    answer="its Worknode",
    needs="CREATE",
    errors=(_MISSING, _DENIED),
    may="work",
)

FAMILY: Final = Family(
    "memory",
    "Agents and memory",
    (
        _PRIME,
        _CONTINUE,
        _DECIDE,
        _REMEMBER,
        _RECALL,
        _ERROR_ADD,
        _ERROR_FIND,
        _TELL,
        _INBOX,
        _REGISTER,
        _EMIT,
        _HOOK,
        _MCP,
    ),
    groups=(("error", "Keep what solved an error, and find it again."),),
)
