"""Operations that control this node's processes and list those of all nodes."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final, TypedDict

from capability.ids import NodeKey
from capability.values import Value
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.core.limits import BEAT_MS
from mesh.core.sessions import Process, read_process
from mesh.features.processes import launch
from mesh.features.processes.record import milliseconds_of, process_records, values, worknode_of
from mesh.features.processes.service import supervisor_of
from mesh.features.processes.spec import ACTIVE, Health, ProcessSpec, State
from mesh.features.processes.supervisor import ProcessSupervisor, SupervisedProcess
from mesh.observe.processes import Usage, inspect_process, is_running
from mesh.operations.args import PsArgs, RegisterArgs, RestartArgs, SpawnArgs, StopArgs
from mesh.operations.context import Context
from mesh.worknode.syntax.text import id_text, iso, parse_duration

_NAME: Final = re.compile(r"[A-Za-z0-9][\w.-]{0,63}")
_SIZE: Final = re.compile(r"(\d+)\s*([KMG]?)(?:i?B)?", re.IGNORECASE)
#: Missed heartbeats after which the state of a node's processes is unknown.
_MISSED_MAX: Final = 3


class ProcessView(TypedDict):
    """A supervised process. Resource use and health are known only for local processes."""

    id: str
    name: str
    node: str
    node_id: str
    pid: int | None
    environment: list[str]
    started_at: str | None
    ended_at: str | None
    type: Value
    status: Value
    command: Value
    restart: Value
    reason: Value
    exit_code: Value
    restarts: Value
    memory_bytes: int | None
    cpu_s: float | None
    healthy: bool | None


async def spawn(context: Context, args: SpawnArgs) -> ProcessView:
    """Start a process and supervise it."""
    supervisor = supervisor_of(context.node)
    command = tuple(args["command"])
    if not command or not Path(command[0]).is_absolute():
        raise UsageError(
            "the program path must be absolute", hint="give the full path, starting with /"
        )
    if args["strict_sandbox"] and args["health"]:
        raise UsageError(
            "--health cannot reach a process in --strict-sandbox, which has a network of its own",
            hint="leave out --health, or use --sandbox",
        )
    spec = ProcessSpec(
        name=_name(args["name"], Path(command[0]).name, supervisor.processes),
        type=args["type"],
        command=command,
        folder=args["folder"],
        environment=dict(_pair(text) for text in args["env"]),
        restart=args["restart"],
        memory_bytes=_bytes(args["memory"]),
        cpu_s=_seconds(args["cpu"]),
        time_s=_seconds(args["time"]),
        is_sandboxed=args["sandbox"],
        is_strict=args["strict_sandbox"],
        health=_health(args["health"], args["every"]),
    )
    return await _wait_until_started(context, supervisor.begin(spec, State()))


async def register(context: Context, args: RegisterArgs) -> ProcessView:
    """Register a process that was started externally, so that it is listed and can be stopped."""
    supervisor = supervisor_of(context.node)
    info = inspect_process(args["pid"])
    if info is None or info.is_over:
        raise NotFound(
            f"no process {args['pid']} on this machine", hint="find its process id with `ps -e`"
        )
    name = _name(args["name"], info.program or "process", supervisor.processes)
    spec = ProcessSpec(name, args["type"], info.command, restart="never", is_ours=False)
    now_ms = context.node.now().wall_ms
    state = State("running", process=info.process, started_ms=now_ms)
    return await _wait_until_started(context, supervisor.begin(spec, state))


async def _wait_until_started(context: Context, supervised: SupervisedProcess) -> ProcessView:
    await supervised.started.wait()
    await supervisor_of(context.node).publish()
    if supervised.state.status == "failed" and not supervised.state.ended_ms:
        raise Precondition(
            f"the process {supervised.spec.name} failed: {supervised.state.reason}",
            hint="check the command and its arguments",
        )
    return _local_view(context, supervised)


def _name(name: str | None, program: str, taken: dict[str, SupervisedProcess]) -> str:
    """Validate the requested process name, or derive an unused one from the program's name."""
    if name is not None:
        if _NAME.fullmatch(name) is None:
            raise UsageError(
                f"{name!r:.80} is not a valid process name", hint="use letters, digits, - and _"
            )
        return name
    base = re.sub(r"[^\w.-]", "-", program).strip("-.")[:56] or "process"
    names = (base, *(f"{base}-{number}" for number in range(2, len(taken) + 3)))
    return next(name for name in names if name not in taken or taken[name].finished.is_set())


def _pair(text: str) -> tuple[str, str]:
    name, sign, value = text.partition("=")
    if not name or not sign or "\0" in text:
        raise UsageError(
            f"the environment variable {name!r:.80} has no value", hint="write NAME=VALUE"
        )
    return name, value


def _seconds(text: str | None) -> float | None:
    return None if text is None else float(parse_duration(text))


def _bytes(text: str | None) -> int | None:
    if text is None:
        return None
    match = _SIZE.fullmatch(text.strip())
    if match is None:
        raise UsageError(f"{text!r:.80} is not a size", hint="give the memory limit as 500M or 2G")
    return int(match[1]) << {"": 0, "K": 10, "M": 20, "G": 30}[match[2].upper()]


def _health(text: str | None, every: str) -> Health | None:
    if text is None:
        return None
    port, sign, path = text.partition("/")
    if not port.isdecimal() or not 0 < int(port) < 65_536 or re.search(r"\s", path):
        raise UsageError(f"{text!r:.80} is not a valid local port", hint="use 8080, or 8080/health")
    return Health(int(port), sign + path, max(1.0, float(parse_duration(every))))


# -- listing ------------------------------------------------------------------------------------


async def ps(context: Context, args: PsArgs) -> list[ProcessView]:
    """List active processes; with `all`, also ended ones and those of unresponsive nodes."""
    node = context.node
    supervisor = node.services.find(ProcessSupervisor)
    own = {} if supervisor is None else await supervisor.launched()
    views = [_local_view(context, supervised) for supervised in own.values()]
    for record in process_records(node):
        if record.node != node.node_key:
            is_known = context.is_running and _is_responsive(context, record.node)
        elif record.name in own:
            continue
        else:
            # The node is not supervising it, but can still check whether it is alive.
            is_known = record.process is None or is_running(record.process)
        status = record.fields["status"]
        if record.is_active and not is_known:
            status = "stopped" if record.node == node.node_key else "unknown"
        views.append(_view(context, record.node, record.name, {**record.fields, "status": status}))
    selected = (view for view in views if args["all"] or view["status"] in ACTIVE)
    return sorted(selected, key=lambda view: (view["node"], view["name"]))


def _is_responsive(context: Context, author: NodeKey) -> bool:
    beats = context.node.beats
    last_s = beats.last_heard_s(author, context.node.now())
    beat = beats.last_beat(author)
    beat_ms = BEAT_MS if beat is None else max(beat.beat_ms, beats.beat_ms)
    return last_s is not None and last_s * 1000 < _MISSED_MAX * beat_ms


def _local_view(context: Context, supervised: SupervisedProcess) -> ProcessView:
    node = context.node
    spec = supervised.spec
    fields = values(spec, supervised.state)
    view = _view(context, node.node_key, spec.name, fields, supervised.usage)
    return {**view, "healthy": supervised.is_healthy}


def _view(
    context: Context,
    author: NodeKey,
    name: str,
    fields: dict[str, Value],
    usage: Usage | None = None,
) -> ProcessView:
    """Describe a process; resource use is known only for local ones."""
    process = _process(fields)
    environment = fields["environment"]
    began_ms, ended_ms = (milliseconds_of(fields[key]) for key in ("started_at", "ended_at"))
    return {
        "id": id_text(worknode_of(context.node.replica, name, author)),
        "name": name,
        "node": context.labels()(author) or author.hex()[:8],
        "node_id": author.hex(),
        "pid": None if process is None else process.pid,
        "environment": environment.split() if isinstance(environment, str) else [],
        "started_at": None if began_ms is None else iso(began_ms),
        "ended_at": None if ended_ms is None else iso(ended_ms),
        "type": fields["type"],
        "status": fields["status"],
        "command": fields["command"],
        "restart": fields["restart"],
        "reason": fields["reason"],
        "exit_code": fields["exit_code"],
        "restarts": fields["restarts"] or 0,
        "memory_bytes": None if usage is None else usage.memory_bytes,
        "cpu_s": None if usage is None else usage.cpu_s,
        "healthy": None,
    }


def _process(fields: dict[str, Value]) -> Process | None:
    text = fields["process"]
    return read_process(text) if isinstance(text, str) else None


# -- one process --------------------------------------------------------------------------------


def _find(context: Context, name: str) -> SupervisedProcess:
    """
    Return this node's supervised process of this name.

    If it runs on another node instead, the error names that node.
    """
    supervised = supervisor_of(context.node).processes.get(name)
    if supervised is None:
        others = (
            record
            for record in process_records(context.node)
            if record.name == name and record.is_active
        )
        node_name = next(
            (context.labels()(record.node) or record.node.hex()[:8] for record in others), ""
        )
        if node_name:
            raise Precondition(
                f"the process {name} runs on {node_name}", hint="run the command on that machine"
            )
    return supervisor_of(context.node).find(name)


async def stop(context: Context, args: StopArgs) -> ProcessView:
    supervised = _find(context, args["name"])
    await supervisor_of(context.node).stop(supervised)
    await supervisor_of(context.node).publish()
    return _local_view(context, supervised)


async def restart(context: Context, args: RestartArgs) -> ProcessView:
    supervisor = supervisor_of(context.node)
    supervised = _find(context, args["name"])
    if not supervised.spec.is_ours:
        raise Precondition(
            f"the process {supervised.spec.name} was not started by this node",
            hint="restart it the way it was started",
        )
    await supervisor.stop(supervised)
    return await _wait_until_started(context, supervisor.begin(supervised.spec, State()))


def is_process(context: Context, name: str) -> bool:
    """Whether any node has a process of this name."""
    supervisor = context.services.find(ProcessSupervisor)
    is_local = supervisor is not None and name in supervisor.processes
    return is_local or any(record.name == name for record in process_records(context.node))


def output_of(context: Context, name: str) -> tuple[Path, bool]:
    """Return the log file of a process on this node, and whether the process has ended."""
    supervised = _find(context, name)
    if not supervised.spec.is_ours:
        raise Precondition(
            f"the process {supervised.spec.name} was not started by this node",
            hint="look for its output where the program that started it sends it",
        )
    return launch.log_of(context.node, supervised.spec.name), supervised.finished.is_set()
