"""Rows: operations on processes that nodes look after."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_STOPPED: Final = (5, "the node is not running")
_MISSING: Final = (3, "no such process at this node")
_PROCESS: Final = "as in `ps`"
#: A process identifier has at most 22 bits on Linux.
_PIDS_MAX: Final = 1 << 22

_NAME: Final = Argument("name", required=True, place="NAME", help="As `mesh ps` shows it.")
_CALLED: Final = Argument("name", bytes_max=64, help="What it is called. Default: its program.")
_TYPE: Final = Argument(
    "type",
    default="agent",
    choices=("agent", "service", "task", "swarm"),
    help="What it is to people.",
)

_SPAWN: Final = Operation(
    "spawn",
    "mesh.features.processes.handlers:spawn",
    (
        _CALLED,
        Argument(
            "restart",
            default="on-failure",
            choices=("always", "on-failure", "never"),
            help="When it is started again.",
        ),
        _TYPE,
        Argument(
            "env",
            "texts",
            default=(),
            value="NAME[=VALUE]",
            help="A variable for it; without a value, yours. Its value is never shown.",
        ),
        Argument("memory", value="SIZE", bytes_max=64, help="End it above this: 2G."),
        Argument("cpu", value="TIME", bytes_max=64, help="End it after so much processor time."),
        Argument("time", value="TIME", bytes_max=64, help="End it after this time: 8h."),
        Argument("sandbox", "flag", default=False, help="Let it write in this folder alone."),
        Argument(
            "health",
            value="PORT[/PATH]",
            bytes_max=1_024,
            help="Where it answers on this machine.",
        ),
        Argument("every", value="TIME", default="30s", bytes_max=64, help="How often it is asked."),
        Argument("folder", default="/", is_typed=False, help="Where it runs."),
        Argument("command", "texts", required=True, place="-- COMMAND", help="Its words."),
    ),
    is_by_hand=True,
    help="Start a process, and look after it.",
    text="The words go to the program as they are, with no shell. It is started again after a "
    "failure, up to 5 times in a row with growing pauses, and with the node. Only programs on the "
    "list `programs` of `mesh config` may be started.",
    answer=_PROCESS,
    errors=((4, "one of that name runs"), (5, "it is not on the list"), _STOPPED),
)

FAMILY: Final = Family(
    "processes",
    "Processes",
    (
        _SPAWN,
        Operation(
            "register",
            "mesh.features.processes.handlers:register",
            (
                Argument("pid", "int", required=True, place="PID", least=2, most=_PIDS_MAX),
                _CALLED,
                _TYPE,
            ),
            help="Look after a process that runs already.",
            text="It is shown and may be stopped, but is never started again, and the end of the "
            "node is not its end.",
            answer=_PROCESS,
            errors=((3, "no such process"), _STOPPED),
        ),
        Operation(
            "ps",
            "mesh.features.processes.handlers:ps",
            (
                Argument(
                    "all",
                    "flag",
                    default=False,
                    help="Also those that have ended, and those of nodes that are silent.",
                ),
            ),
            effect="read",
            help="Which processes run in the mesh.",
            text="Only what is there: a node answers for its own, as long as it is heard.",
            answer="a list of `id, name, type, node, node_id, status, pid, command, environment, "
            "restart, started_at, ended_at, exit_code, reason, restarts, memory_bytes, cpu_s, "
            "healthy`; the last three of this node's alone",
        ),
        Operation(
            "logs",
            "mesh.features.monitoring.logs:logs",
            (
                _NAME._replace(help="A process's name, or a task."),
                Argument(
                    "lines", "int", default=100, least=0, most=10_000, help="At most so many."
                ),
                Argument("follow", "flag", default=False, help="Go on until it ends."),
                Argument("attempt", "int", least=1, help="A task's attempt. Default: the latest."),
                Argument("after", "int", least=0, is_typed=False, help="Go on from this place."),
            ),
            is_by_hand=True,
            help="Show the output of a process or a task.",
            text="A task's output is that of its `mesh work` command, on any node. Process "
            "names are matched first.",
            answer="`text, place, over, attempt`",
            errors=(_MISSING, (5, "it is another node's"), _STOPPED),
        ),
        Operation(
            "stop",
            "mesh.features.processes.handlers:stop",
            (_NAME,),
            help="End a process, and all that it has started.",
            text="It is asked to end, and killed after 5 seconds.",
            answer=_PROCESS,
            errors=(_MISSING, (5, "it is another node's"), _STOPPED),
        ),
        Operation(
            "restart",
            "mesh.features.processes.handlers:restart",
            (_NAME,),
            help="End a process if it runs, and start it anew.",
            answer=_PROCESS,
            errors=(_MISSING, (5, "it is another node's"), _STOPPED),
        ),
    ),
)
