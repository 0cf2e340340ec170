"""The faults. Each is a function that causes it, and returns when it has healed."""

from __future__ import annotations

import shutil
from contextlib import suppress
from functools import partial
from random import Random

import trio

from mesh.core.errors import MeshError
from tests.nights.programs import BREAKS_CHECK

#: Faults begin within this time. Most begin early, while there is work.
BEGIN_S_MAX = 150


async def _illness(name, night, machine, duration_s):
    """Let `seams` or `programs` cause the fault, on one machine or on all."""
    machines = night.random.choice(([machine], night.machines))
    for each in machines:
        each.ills[name] += 1
    night.log("FAULT", f"{name} on {' and '.join(each.name for each in machines)}")
    await night.while_there_is_work(duration_s)
    for each in machines:
        each.ills[name] -= 1


async def _at_a_step(night, machine):
    """Return a process of *machine* right after one of its next steps, or after a while."""
    machine.steps_left, machine.struck = night.random.randrange(1, 25), trio.Event()
    with trio.move_on_after(30):
        await machine.struck.wait()
    machine.steps_left = 0


async def kill(night, machine, duration_s):
    with machine.held_down():
        await _at_a_step(night, machine)
        night.kill(machine)
        await night.while_there_is_work(duration_s)


async def power_cut(night, machine, duration_s):
    """Kill the commands and the node, and leave what a git that is killed leaves."""
    async with machine.power:
        with machine.held_down():
            await _at_a_step(night, machine)
            night.kill(machine)
            await machine.host.stop(is_abrupt=True)
            for folder in sorted((machine.clone / ".git" / "worktrees").glob("*")):
                (folder / night.random.choice(("index.lock", "HEAD.lock"))).touch()
            for reference in sorted((machine.clone / ".git/refs/heads/mesh").glob("*[!k]")):
                reference.with_name(f"{reference.name}.lock").touch()
            await night.while_there_is_work(duration_s)
            await night.clock.nursery.start(machine.host.run)


async def terminate(night, machine, duration_s):
    with machine.held_down():
        await night.terminate(machine)
        await night.while_there_is_work(duration_s)


async def node_restart(night, machine, duration_s):
    async with machine.power:
        await machine.host.stop(is_abrupt=night.random.random() < 0.5)
        await night.while_there_is_work(duration_s)
        await night.clock.nursery.start(machine.host.run)


async def partition(night, _, duration_s):
    night.network.partitions += 1
    await night.while_there_is_work(duration_s)
    night.network.partitions -= 1


async def cut_off(night):
    """Partition the network for something that a person is about to do."""
    night.faults_left += 1
    night.log("FAULT", "partition begins, for a person")
    await partition(night, None, 45)
    night.log("FAULT", "partition is over")
    night.faults_left -= 1


async def cache_cleaner(night, machine, _):
    """Delete the check folders, once no check is running."""
    while machine.busy:  # noqa: ASYNC110
        await trio.sleep(0.1)
    for folder in (machine.cache, *machine.clone.parent.glob("*-mesh-worktrees/checks")):
        shutil.rmtree(folder, ignore_errors=True)


async def protection(night, _, duration_s):
    hook = night.origin / "hooks" / "pre-receive"
    hook.write_text('#!/bin/sh\n! grep -q " refs/heads/main$"\n')
    hook.chmod(0o755)
    await night.while_there_is_work(duration_s)
    hook.unlink(missing_ok=True)


async def push(night, *_):
    await night.people.commit(f"note-{night.clock.now():.0f}", "A person's note\n")


async def broken_target(night, _, duration_s):
    name = f"{BREAKS_CHECK}main-{night.clock.now():.0f}"
    await night.people.commit(name, "broken\n")
    await night.while_there_is_work(duration_s)
    await night.people.commit(name, None)


async def cancellation(night, machine, _):
    needed = {title for task in night.tasks.values() for title in task.after}
    task = night.random.choice([key for key, it in night.tasks.items() if it.title not in needed])
    with suppress(MeshError):
        await machine.host.do("cancel", node=task)
        night.judge.cancelled[task] = machine
        night.log("person", f"cancels {task}")


async def pause(night, machine, duration_s):
    task = night.random.choice(list(night.tasks))
    with suppress(MeshError):
        await machine.host.do("pause", node=task)
        night.log("person", f"pauses {task}")
        await night.while_there_is_work(duration_s)
        await machine.host.do("resume", node=task)


def _any(_):
    return True


def _has_server(options):
    return options.route != "mesh"


def _has_forge(options):
    return options.route == "forge"


def _has_model(options):
    return options.agent == "codex"


_ILLNESSES = {
    **dict.fromkeys(("lost_reply", "full_disk", "flaky", "no_tool", "hung_check"), _any),
    "hung_agent": _any,
    "no_registry": lambda options: options.setup,
    "hung_signer": lambda options: options.signs,
    **dict.fromkeys(("no_model", "quota", "agent_login"), _has_model),
    **dict.fromkeys(("offline", "login", "hung_server", "lost_push"), _has_server),
    **dict.fromkeys(("forge_down", "forge_token", "lost_request"), _has_forge),
}
_EVENTS = {
    **dict.fromkeys((kill, power_cut, terminate, node_restart, partition, cache_cleaner), _any),
    **dict.fromkeys((cancellation, pause), _any),
    **dict.fromkeys((push, broken_target), _has_server),
    protection: lambda options: options.route == "push",
}
#: Each fault by name, with the test of whether a night's options allow it.
FAULTS = {
    **{name: (partial(_illness, name), applies) for name, applies in _ILLNESSES.items()},
    **{fault.__name__: (fault, applies) for fault, applies in _EVENTS.items()},
}
#: These faults take the place of half of some others, by a draw of their own.
_STAND_INS = {
    **dict.fromkeys(("no_model", "quota"), "agent_login"),
    **dict.fromkeys(("no_tool", "flaky", "offline"), "no_registry"),
}


def draw_times(random, kinds):
    """Return five faults of these kinds as (start, kind, duration); none without any kind."""
    return sorted(
        (
            2 + BEGIN_S_MAX * random.random() * random.random(),
            random.choice(kinds),
            random.choices((3, 20, 90, 300), (3, 4, 3, 1))[0],
        )
        for _ in range(5 if kinds else 0)
    )


def draw_faults(random, options, kinds=None):
    """Return a night's faults as (start, kind, duration). Few kinds at once meet more often."""
    possible = [name for name, (_, applies) in FAULTS.items() if applies(options)]
    possible = [name for name in possible if name not in _STAND_INS.values()]
    # Kills have the most places to strike, and the forge's faults the fewest nights.
    weights = [3 if name == "kill" or FAULTS[name][1] is _has_forge else 1 for name in possible]
    drawn = random.choices(possible, weights, k=3)
    faults = draw_times(random, drawn if kinds is None else kinds)
    if kinds is not None:
        return faults
    return [(at_s, _or_stand_in(kind, at_s, options), span_s) for at_s, kind, span_s in faults]


def _or_stand_in(kind, at_s, options):
    other = _STAND_INS.get(kind)
    is_replaced = other and FAULTS[other][1](options) and Random(f"{at_s} login").random() < 0.5
    return other if is_replaced else kind
