"""The checkers for what only the soak has: a board, a schedule's ticks, processes and alerts."""

from __future__ import annotations

import math
import statistics
import time
from collections import defaultdict

from tests.judging.checkers.data import why_lost
from tests.judging.checkers.errors import needs_a_person
from tests.judging.findings import Finding, Findings, checker, named
from tests.judging.history import Fault, History, kinds
from tests.judging.ledger import Line
from tests.soak.service import CORE, SAMPLE_S

GROWTH_MAX = {"mib": 100, "threads": 30, "files": 60}
#: A process that lives this long has filled its caches in its first half, and then grows little.
LONG_LIFE_S = 50 * 60
LATE_GROWTH_MAX = 0.1


# Edits and ticks.


@checker
def durable_edits(history: History) -> Findings:
    for card in history["card"]:
        if not card["is_on_board"]:
            yield Finding(f"{card['card']} has fallen out of the tree")
        for what in ("labels", "comments", "file"):
            for ack in history.acks(what):
                count = card[what].count(ack["value"])
                if ack["card"] == card["card"] and count != 1:
                    yield Finding(
                        f"{ack['value']} of {ack['host']} at {history.at(ack['t'])} is {count} "
                        f"times in the {what} of {card['card']}",
                        why_lost(history, ack) if count == 0 else None,
                    )


@checker
def schedule(history: History) -> Findings:
    tasks = defaultdict(set)
    for start in history["start"]:
        if start["type"] == "cron":
            tasks[start["key"]].add(start["task"])
    for title, ids in tasks.items():
        if len(ids) > 1:
            yield Finding(f"{title} has made {len(ids)} tasks")
    if len(history["schedule"]) == 2:
        created_s, archived_s = (line["wall"] for line in history["schedule"])
        tick_s = history["schedule"][0]["tick_s"]
        # A firing may still be on its way when the schedule is archived.
        for tick in range(int(created_s // tick_s) + 1, int((archived_s - 20) // tick_s) + 1):
            title = time.strftime("tick %Y-%m-%d %H:%M", time.localtime(tick * tick_s))
            if title not in tasks:
                yield Finding(f"{title} has made no task that ran")


# Processes.


@checker
def deaths(history: History) -> Findings:
    """A program ends by itself only if it needs a person, or reaches no member when it joins."""
    for death in history["died"]:
        if not death["was_ordered"]:
            words = " ".join(death["last_words"].split())
            faults = history.faults_of([death["host"]], death["t"], death["t"])
            was_ready = any(line["life"] == death["life"] for line in history["ready"])
            is_cut_off = any(fault.pairs or fault.kind == "kill_relay" for fault in faults)
            cannot_join = "join" in kinds(faults) and is_cut_off and not was_ready
            if cannot_join or needs_a_person(words):
                continue
            yield Finding(
                f"{death['life']} has ended by itself at {history.at(death['t'])} with the code "
                f"{death['code']}; {named(faults)}: {words[-200:]}"
            )


@checker
def resources(history: History) -> Findings:
    samples_by_life = defaultdict(list)
    for sample in history["sample"]:
        samples_by_life[sample["life"]].append(sample)
    for life, samples in samples_by_life.items():
        for resource, growth_max in GROWTH_MAX.items():
            early = max(sample[resource] for sample in samples[:4])
            late = min(sample[resource] for sample in samples[-4:])
            if late > early + growth_max:
                yield Finding(f"{life}: {resource} grew from {early} to {late}")
        if samples[-1]["t"] - samples[0]["t"] >= LONG_LIFE_S:
            for resource, (middle, last) in second_half(samples).items():
                if last > middle * (1 + LATE_GROWTH_MAX):
                    yield Finding(
                        f"{life}: {resource} grew from {middle} to {last} in its second half"
                    )


def second_half(samples: list[Line]) -> dict[str, tuple[float, float]]:
    """Return each resource's median in the last tenth of a life's first half, and of its second."""
    half = len(samples) // 2
    count = max(1, half // 10)
    ends = (samples[half - count : half], samples[-count:])
    return {
        resource: tuple(statistics.median(sample[resource] for sample in end) for end in ends)
        for resource in GROWTH_MAX
    }


# What the mesh tells a person.


@checker
def final_health(history: History) -> Findings:
    for health in history["final_health"]:
        for check, found in health["problems"]:
            # That check names flagged tasks, which do need a person.
            if check != "tasks":
                yield Finding(f"{health['host']} still says {check}: {found}")
    for alert in history["open_alert"]:
        yield Finding(f"an alert is still open: {alert['title']}")


@checker
def peer_alerts(history: History) -> Findings:
    """An alert has a cause, and a node ends each alert that its home still records."""
    alerts = [line for line in history["alert"] if line["alert"]["check"] == "peers"]
    for line in alerts:
        if line["alert"]["state"] != "raised":
            continue
        host, now, found = line["host"], line["t"], line["alert"]["found"]
        peer = found.split()[2]
        faults = history.faults_of({peer, host}, now - 70, now)
        # A node that has stood still itself must not blame its peers.
        causes = [
            fault
            for fault in faults
            if fault.kind != "load" and (fault.kind != "freeze" or fault.hosts != {host})
        ]
        if peer in CORE and not causes:
            yield Finding(f"{host} at {history.at(now)} has sent a false alert: {found}")
        later = [other["alert"] for other in alerts if other["t"] >= now]
        # The cause may be worded otherwise by then. A guest's home is gone with its alerts.
        ends = (it for it in later if it["state"] == "over")
        is_ended = host not in CORE or any(
            it["found"].split()[:4] == found.split()[:4] for it in ends
        )
        if not is_ended and not _is_undone_by_a_restore(history, line):
            yield Finding(f"{host} has never ended its alert of {history.at(now)}: {found}")


def _is_undone_by_a_restore(history: History, alert: Line) -> bool:
    """Whether the node has raised *alert* between a copy of its home and the restore of that."""
    host = alert["host"]
    copies = (line["t"] for line in history["copied"] if line["host"] == host)
    restores = (it.start for it in history.faults if it.kind == "restore" and host in it.hosts)
    # The ledger gets an alert only at the observer's next look.
    periods = zip(copies, restores, strict=False)
    return any(copied <= alert["t"] <= restored + SAMPLE_S for copied, restored in periods)


@checker
def peer_health(history: History) -> Findings:
    ready = {line["life"]: line["t"] for line in history["ready"]}
    for health in history["health"]:
        host, now = health["host"], health["t"]
        said = " ".join(found for check, found in health["problems"] if check == "peers")
        for peer in CORE:
            faults = history.faults_of({peer, host}, now - 30, now)
            is_long_dead = any(
                fault.kind == "kill"
                and peer in fault.hosts
                and fault.start + 90 < now < min(fault.end - 10, _next_birth(history, peer, fault))
                and _listens_since(history, health, ready) < fault.start - 30
                for fault in faults
            )
            if f"{peer} " in said and not faults:
                yield Finding(f"{host} at {history.at(now)}, without a cause: {said}")
            elif is_long_dead and peer not in said:
                yield Finding(f"{host} at {history.at(now)} does not say that {peer} is down")


def _listens_since(history: History, health: Line, ready: dict[str, float]) -> float:
    """A node knows only the members that it has heard since its start, or its last full disk."""
    disks = (it for it in history.faults if it.kind == "disk" and health["host"] in it.hosts)
    return max([ready[health["life"]], *(it.end for it in disks if it.start < health["t"])])


def _next_birth(history: History, host: str, fault: Fault) -> float:
    """A node is heard from its start on, which can be long before its program is ready."""
    births = (line["t"] for line in history["born"] if line.get("host") == host)
    return min((t for t in births if t > fault.start), default=math.inf)
