"""Operation specs for coding agents: context, shared memory, messages, hooks and MCP."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import DENIED, MISSING, Argument, Family, Operation

#: The coding agents whose hooks are supported.
TOOLS: Final = ("claude", "codex", "cursor", "gemini", "opencode")


_PRIME: Final = Operation(
    "prime",
    "mesh.features.coding_agents.prime:prime",
    (Argument("under", value="ITEM", help="List only the ready tasks below this item."),),
    effect="read",
    acts=True,
    is_quiet=True,
    help="Print a briefing for an agent: its tasks, ready work and recent decisions.",
    text="Lists the agent's claims, ready tasks, decisions, known fixes and the main commands, in "
    "at most 1,500 tokens. Without a mesh, it prints nothing and succeeds.",
    answer="`mesh, node, agent, session, running, confined, claims, ready, broken, "
    "blocked, ended, decisions, errors, notes`",
    may="read",
    subtree=(),
)

_CONTINUE: Final = _PRIME._replace(
    name="continue",
    sent_as="prime",
    help="Print a briefing for an agent that resumes work, with the files that it has edited.",
    text="",
    answer="as `prime`; the command adds `summary` and `files: {open, today}`",
)

_UNDER: Final = Argument(
    "under",
    value="ITEM",
    help=(
        "Store the new decision, note or error fix under this item. Default: the "
        "top-level item `memory`."
    ),
)
_LIMIT: Final = Argument(
    "limit", "int", default=10, least=1, most=100, help="The maximum number of results."
)
_RECORD: Final = "`id, short, kind, title, status, at, by`"

_DECIDE: Final = Operation(
    "decide",
    "mesh.features.memory.handlers:decide",
    (
        Argument(
            "question", required=True, place="QUESTION", help="The question that was decided."
        ),
        Argument("choice", required=True, value="TEXT", help="The chosen option."),
        Argument("why", value="TEXT", help="Why that option was chosen."),
        Argument(
            "rejected",
            "texts",
            default=(),
            value="TEXT",
            help="A rejected option and why: `Redis: needs a server`. Repeatable.",
        ),
        Argument("confidence", value="0-1", help="Your confidence in the decision."),
        Argument("supersedes", value="ITEM", help="An earlier decision that this replaces."),
        _UNDER,
    ),
    effect="write",
    race="adds_item",
    acts=True,
    help=("Record a decision and its reasons, for other agents and people to look up."),
    text="It is linked to the tasks that you have claimed. Example: `mesh decide 'Which "
    "database?' --choice SQLite --why 'No server to run'`.",
    answer=f"{_RECORD}, `question, choice, rationale, made_by`",
    needs="CREATE",
    errors=(MISSING, DENIED),
    may="work",
    subtree=("under", "supersedes"),
)

_REMEMBER: Final = Operation(
    "remember",
    "mesh.features.memory.handlers:remember",
    (
        Argument("text", required=True, place="TEXT", help="The note."),
        _UNDER,
    ),
    effect="write",
    race="adds_item",
    acts=True,
    help="Record a note that all agents and people can look up.",
    text="`mesh archive` removes it.",
    answer=f"{_RECORD}, `body`",
    needs="CREATE",
    errors=(MISSING, DENIED),
    may="work",
    subtree=("under",),
)

_RECALL: Final = Operation(
    "recall",
    "mesh.features.memory.handlers:recall",
    (
        Argument(
            "text", place="WORDS", help="Search terms. Default: list the newest.", joins_words=True
        ),
        Argument(
            "kind", choices=("decision", "error", "note"), help="Search only records of this type."
        ),
        _LIMIT,
    ),
    effect="read",
    help="Search decisions, errors and notes, best match first.",
    answer=f"a list of {_RECORD} and each record's content",
    may="read",
    subtree=(),
)

_ERROR_ADD: Final = Operation(
    "error_add",
    "mesh.features.memory.handlers:error_add",
    (
        Argument("text", place="TEXT", file="message", help="The error message, as printed."),
        Argument("fix", value="TEXT", help="How the error was fixed."),
        Argument("cause", value="TEXT", help="The root cause."),
        Argument("where", value="FILE", help="The file in which the error occurred."),
        _UNDER,
    ),
    effect="write",
    race="adds_item",
    acts=True,
    help="Record an error and its fix.",
    text="Errors that differ only in paths, numbers and addresses share one record, so a fix "
    "found on any machine applies to all of them.",
    answer=f"{_RECORD}, `error, fix, root_cause, file`, and `known`: a list of similar errors that "
    "have a fix",
    needs="CREATE",
    errors=(MISSING, DENIED),
    may="work",
    subtree=("under",),
)

_ERROR_FIND: Final = Operation(
    "error_find",
    "mesh.features.memory.handlers:error_find",
    (
        Argument("text", place="TEXT", file="message", help="The error message, as printed."),
        Argument("matching", value="PATTERN", help="Search by regular expression instead."),
        _LIMIT,
    ),
    effect="read",
    help="Find known fixes for an error.",
    text="Paths, numbers and addresses in the message are ignored. Patterns use RE2 syntax and "
    "run in linear time; they require the google-re2 package in the node's environment.",
    answer=f"a list of {_RECORD}, `error, fix, root_cause, file, likeness`, best first",
    errors=((5, "google-re2 is not installed"),),
    may="read",
    subtree=(),
)

_TELL: Final = Operation(
    "tell",
    "mesh.features.landing.telling:tell",
    (
        Argument(
            "to",
            required=True,
            place="WHOM",
            help=(
                "The recipient: an agent, a machine, `all`, or a task (the agent that has claimed "
                "it)."
            ),
        ),
        Argument("text", required=True, place="TEXT", help="The message."),
        Argument(
            "now",
            "flag",
            default=False,
            help="Interrupt the task's agent, or take its delivery back.",
        ),
    ),
    effect="write",
    race="comment",
    acts=True,
    help="Send a message to an agent, a machine, the agent working on a task, or everyone.",
    text="A message to a task corrects it: the agent of `mesh work` gets one more turn before it "
    "delivers. The command says what will happen, and `mesh show` whether the agent has seen it.",
    answer="`id, short, title, from, to, text, at, read_by`; for a task, its `effect` (next_run, "
    "next_turn, interrupt, unknown, inbox, returned, return_requested, flagged or ended), and that "
    "in words as `outlook`",
    needs="CREATE",
    errors=((3, "no such recipient"), (4, "several recipients have that name"), DENIED),
    may="work",
)

_INBOX: Final = Operation(
    "inbox",
    "mesh.features.reporting.handlers:inbox",
    (
        Argument("node", place="MESSAGE", help="The id of a single message to show."),
        Argument("keep", "flag", default=False, help="Do not mark the messages as read."),
        Argument("sent", "flag", default=False, help="List your sent messages and who read them."),
    ),
    effect="read",
    acts=True,
    help="Show your unread messages.",
    text="They are marked as read, which the sender can see. Whatever holds up work until a "
    "person acts, such as a refused login, is listed once too.",
    answer="a list of `id, short, title, from, to, text, at, read_by`",
    needs="WRITE",
    may="read",
)

_HOOK: Final = Operation(
    "hook",
    "mesh.features.coding_agents.hooks:hook",
    (
        Argument(
            "event",
            required=True,
            place="EVENT",
            bytes_max=64,
            help="The hook event's name, as the coding agent calls it.",
        ),
        Argument(
            "tool",
            required=True,
            option="--for",
            choices=TOOLS,
            help="The coding agent that calls the hook.",
        ),
        Argument(
            "others",
            "texts",
            default=(),
            is_cli_argument=False,
            help="Aliases of the same session.",
        ),
        Argument("text", is_cli_argument=False, help="The output of a failed tool call."),
        Argument(
            "paths",
            "texts",
            default=(),
            is_cli_argument=False,
            help="Files that a tool is about to change.",
        ),
        Argument(
            "folder", bytes_max=4_096, is_cli_argument=False, help="The base of relative paths."
        ),
        Argument(
            "subagent", bytes_max=256, is_cli_argument=False, help="The subagent that is calling."
        ),
        Argument(
            "unsure",
            "flag",
            default=False,
            is_cli_argument=False,
            help="Whether the agent may not really be compacting its context.",
        ),
        Argument(
            "again",
            "flag",
            default=False,
            is_cli_argument=False,
            help="Whether the agent is already continuing because of a stop hook.",
        ),
    ),
    acts=True,
    is_quiet=True,
    help="Handle a coding agent's hook event (installed by `mesh setup`).",
    text="Reads the event as JSON from standard input and prints the response that the agent "
    "expects. It never fails: if no node is running, the agent continues.",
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
            is_cli_argument=False,
            help="One JSON-RPC message, as text.",
        ),
        Argument(
            "process",
            bytes_max=128,
            is_cli_argument=False,
            help="The process whose exit ends the session.",
        ),
        Argument("branch", bytes_max=256, is_cli_argument=False, help="The caller's git branch."),
        Argument("folder", bytes_max=4_096, is_cli_argument=False, help="The caller's folder."),
    ),
    bytes_max=25 * 1024 * 1024,
    help="Serve the mesh to an agent over the Model Context Protocol.",
    text="Reads requests from standard input and writes responses to standard output.",
    answer="`reply`: the JSON-RPC response, or null",
    may="read",
    subtree=(),
)

_REGISTER: Final = Operation(
    "agent_register",
    "mesh.features.events.emit:register",
    (
        Argument("role", help="The agent's role."),
        Argument("model", help="The agent's model."),
        Argument("capabilities", "texts", default=(), help="The agent's capabilities."),
    ),
    effect="write",
    race="adds_item",
    acts=True,
    is_command=False,
    help="Register an agent before it claims its first task.",
    answer="the agent's item",
    needs="CREATE",
    errors=(DENIED,),
    may="work",
)

_EMIT: Final = Operation(
    "emit",
    "mesh.features.events.emit:emit",
    (
        Argument(
            "type", required=True, place="TYPE", help="The event's type, such as `review.done`."
        ),
        Argument("data", value="JSON", help="The event's data, as JSON."),
        Argument("about", value="ITEM", help="The task or other item that the event is about."),
    ),
    effect="write",
    race="adds_item",
    acts=True,
    help="Publish a custom event.",
    text="The event is stored below `events` as a report whose title is TYPE, and watchers see it "
    "being created. To match it in a trigger, use `kind = report and title = TYPE`.",
    answer="the event's item",
    needs="CREATE",
    errors=(MISSING, DENIED),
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
    groups=(("error", "Record errors and look up their fixes."),),
)
