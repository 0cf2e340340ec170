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
from mesh.features.processes.record import milliseconds_of, told, values, worknode_of
from mesh.features.processes.service import supervisor_of
from mesh.features.processes.spec import THERE, Health, Plan, State
from mesh.features.processes.supervisor import Kept, ProcessSupervisor
from mesh.observe.processes import Usage, lives, look
from mesh.operations.args import PsArgs, RegisterArgs, RestartArgs, SpawnArgs, StopArgs
from mesh.operations.context import Context
from mesh.worknode.text import id_text, iso, parse_duration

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
    keeper = supervisor_of(context.node)
    command = tuple(args["command"])
    if not command or not Path(command[0]).is_absolute():
        raise UsageError(
            "the program path must be absolute", hint="give the full path, starting with /"
        )
    plan = Plan(
        name=_name(args["name"], Path(command[0]).name, keeper.kept),
        type=args["type"],
        command=command,
        folder=args["folder"],
        environment=dict(_pair(text) for text in args["env"]),
        restart=args["restart"],
        memory_bytes=_bytes(args["memory"]),
        cpu_s=_seconds(args["cpu"]),
        time_s=_seconds(args["time"]),
        is_sandboxed=args["sandbox"],
        health=_health(args["health"], args["every"]),
    )
    return await _begun(context, keeper.begin(plan, State()))


async def register(context: Context, args: RegisterArgs) -> ProcessView:
    """Register a process that was started externally, so that it is listed and can be stopped."""
    keeper, found = supervisor_of(context.node), look(args["pid"])
    if found is None or found.is_over:
        raise NotFound(f"no process {args['pid']} on this machine", hint="ps -e")
    name = _name(args["name"], found.program or "process", keeper.kept)
    plan = Plan(name, args["type"], found.command, restart="never", is_ours=False)
    now_ms = context.node.now().wall_ms
    state = State("running", process=found.process, started_ms=now_ms)
    return await _begun(context, keeper.begin(plan, state))


async def _begun(context: Context, kept: Kept) -> ProcessView:
    await kept.begun.wait()
    await supervisor_of(context.node).tell()
    if kept.state.status == "failed" and not kept.state.ended_ms:
        raise Precondition(
            f"{kept.plan.name} {kept.state.reason}", hint="check the command and its arguments"
        )
    return _own(context, kept)


def _name(name: str | None, program: str, taken: dict[str, Kept]) -> str:
    """Return the requested name, or the program's name with a number added if it is taken."""
    if name is not None:
        if _NAME.fullmatch(name) is None:
            raise UsageError(
                f"{name!r:.80} is not a valid process name", hint="use letters, digits, - and _"
            )
        return name
    plain = re.sub(r"[^\w.-]", "-", program).strip("-.")[:56] or "process"
    names = (plain, *(f"{plain}-{number}" for number in range(2, len(taken) + 3)))
    return next(name for name in names if name not in taken or taken[name].over.is_set())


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
    found = _SIZE.fullmatch(text.strip())
    if found is None:
        raise UsageError(f"{text!r:.80} is not a size", hint="write 500M or 2G")
    return int(found[1]) << {"": 0, "K": 10, "M": 20, "G": 30}[found[2].upper()]


def _health(text: str | None, every: str) -> Health | None:
    if text is None:
        return None
    port, sign, path = text.partition("/")
    if not port.isdecimal() or not 0 < int(port) < 65_536 or re.search(r"\s", path):
        raise UsageError(f"{text!r:.80} is not a valid local port", hint="use 8080, or 8080/health")
    return Health(int(port), sign + path, max(1.0, float(parse_duration(every))))


# -- what there is ------------------------------------------------------------------------------


async def ps(context: Context, args: PsArgs) -> list[ProcessView]:
    """List active processes; with `all`, also ended ones and those of unresponsive nodes."""
    node = context.node
    own = await supervisor_of(node).launched() if context.is_running else {}
    found = [_own(context, kept) for kept in own.values()]
    for one in told(node):
        if one.node != node.node_key:
            is_heard = context.is_running and _is_heard(context, one.node)
        elif one.name in own:
            continue
        else:
            # The node is not supervising it, but can still check whether it is alive.
            is_heard = one.process is None or lives(one.process)
        status = one.fields["status"]
        if one.is_there and not is_heard:
            status = "stopped" if one.node == node.node_key else "unknown"
        found.append(_shown(context, one.node, one.name, {**one.fields, "status": status}))
    wanted = (one for one in found if args["all"] or one["status"] in THERE)
    return sorted(wanted, key=lambda one: (one["node"], one["name"]))


def _is_heard(context: Context, author: NodeKey) -> bool:
    beats = context.node.beats
    last_s, beat = beats.last_heard_s(author, context.node.now()), beats.last_beat(author)
    beat_ms = BEAT_MS if beat is None else max(beat.beat_ms, beats.beat_ms)
    return last_s is not None and last_s * 1000 < _MISSED_MAX * beat_ms


def _own(context: Context, kept: Kept) -> ProcessView:
    node, plan = context.node, kept.plan
    fields = values(plan, kept.state)
    found = _shown(context, node.node_key, plan.name, fields, kept.usage)
    return {**found, "healthy": kept.is_healthy}


def _shown(
    context: Context,
    author: NodeKey,
    name: str,
    fields: dict[str, Value],
    taken: Usage | None = None,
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
        "memory_bytes": None if taken is None else taken.memory_bytes,
        "cpu_s": None if taken is None else taken.cpu_s,
        "healthy": None,
    }


def _process(fields: dict[str, Value]) -> Process | None:
    found = fields["process"]
    return read_process(found) if isinstance(found, str) else None


# -- one of them --------------------------------------------------------------------------------


def _find(context: Context, name: str) -> Kept:
    """Return the local process of this name; the error for a remote one names its node."""
    kept = supervisor_of(context.node).kept.get(name)
    if kept is None:
        others = (one for one in told(context.node) if one.name == name and one.is_there)
        where = next((context.labels()(one.node) or one.node.hex()[:8] for one in others), "")
        if where:
            raise Precondition(
                f"the process {name} runs on {where}", hint="run the command on that machine"
            )
    return supervisor_of(context.node).find(name)


async def stop(context: Context, args: StopArgs) -> ProcessView:
    kept = _find(context, args["name"])
    await supervisor_of(context.node).stop(kept)
    await supervisor_of(context.node).tell()
    return _own(context, kept)


async def restart(context: Context, args: RestartArgs) -> ProcessView:
    keeper, kept = supervisor_of(context.node), _find(context, args["name"])
    if not kept.plan.is_ours:
        raise Precondition(
            f"the process {kept.plan.name} was not started by this node",
            hint="restart it the way it was started",
        )
    await keeper.stop(kept)
    return await _begun(context, keeper.begin(kept.plan, State()))


def is_process(context: Context, name: str) -> bool:
    """Whether any node has a process of this name."""
    keeper = context.services.find(ProcessSupervisor)
    is_local = keeper is not None and name in keeper.kept
    return is_local or any(one.name == name for one in told(context.node))


def output_of(context: Context, name: str) -> tuple[Path, bool]:
    """Return the log file of a process on this node, and whether the process has ended."""
    kept = _find(context, name)
    if not kept.plan.is_ours:
        raise Precondition(
            f"the process {kept.plan.name} was not started by this node",
            hint="look for its output where the program that started it sends it",
        )
    return launch.log_of(context.node, kept.plan.name), kept.over.is_set()
