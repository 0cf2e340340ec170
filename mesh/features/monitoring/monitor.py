"""The monitor, which runs the health checks periodically and delivers their alerts."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio
from attrs import astuple

from crdt.classes import define, field
from mesh.core.effects import Log
from mesh.core.errors import Denied, MeshError
from mesh.core.writes import Write
from mesh.features.monitoring.alerts import Alert, Alerts, Problem, Subject
from mesh.features.monitoring.notifier import Notifier, has_notices
from mesh.features.monitoring.peer_down import (
    alert_writes,
    announce_stop,
    is_reporter,
    is_unheard,
    prune_peers,
    resolve_writes,
    stale_alert_writes,
)
from mesh.features.runs import paused_workers, takers
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.node.stalls import Stalls
from mesh.worknode.system.node_profile import is_restricted
lazy from mesh.features.monitoring import open_questions
lazy from mesh.features.monitoring.channels import (
    deliver,
    forget_others,
    note_outcome,
    payload_of,
    undelivered,
)
lazy from mesh.features.monitoring.checks import CHECKS, Check
lazy from mesh.features.monitoring.senders import is_sender, publish_channels
lazy from mesh.features.reporting.problems import allowances, setup_needed
lazy from mesh.features.reporting.problems.mesh_problems import MESH_PROBLEMS

#: Delivery attempts per alert, and the first retry delay, which then grows eightfold.
ATTEMPTS_MAX: Final = 4
RETRY_S: Final = 1.0
#: Concurrent deliveries, each of which holds a thread. Further alerts are only logged.
CONCURRENT_ALERTS_MAX: Final = 64
#: How often the node looks for a change in what it publishes about itself.
PUBLISH_S: Final = 5.0
#: A timeout that fires this much too late shows a stall of this process. A guess.
_LATE_S: Final = 1.0
_PEERS: Final = "peers"

#: Has the open alerts, so that the node can still end them after a restart.
OPEN_ALERTS_FILE: Final = "open-alerts.json"
#: The checks that had another name until 0.11.0.
_RENAMED_CHECKS: Final = {"landing": "tasks"}


@define(eq=False)
class Monitor:
    """
    A background service that runs one node's health checks and sends their alerts.

    `settings` returns the node's current configuration, including the alert destinations.
    """

    node: Node
    settings: Callable[[], Mapping[str, Any]]
    backup_folder: str = ""
    alerts: Alerts = field(factory=Alerts)
    _in_flight: int = 0
    _nursery: trio.Nursery | None = None

    async def run(self, after_s: float = 0.0) -> None:
        """Run each health check at its own interval, from *after_s* on, until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(Notifier(self.node, self.settings).run)
            if after_s:
                await trio.sleep(after_s)
            for check in CHECKS:
                nursery.start_soon(self._repeat, check)
            await poll(self.node, "profile", self._publish, PUBLISH_S, starts_now=True)

    async def _publish(self) -> None:
        settings = self.settings()
        forget_others(self.node, settings.get("alerts", ()))
        # A member that may only read has no profile.
        with suppress(Denied):
            await paused_workers.publish(self.node)
            await setup_needed.publish(self.node)
            await takers.publish(self.node)
            await allowances.publish(self.node)
            own = {open_questions.TOPIC, *(kind.topic for kind in MESH_PROBLEMS)}
            topics = (*settings.get("notify", ()), *own)
            await publish_channels(self.node, settings.get("alerts", ()), topics)

    async def _repeat(self, check: Check) -> None:
        async def step() -> None:
            up_s = (self.node.now().mono_ms - self.node.began_ms) / 1_000
            problems = await run_check(self.node, check, self.backup_folder)
            if check.name == _PEERS:
                problems = self._own_reports(problems)
            alerts = self.alerts.update(check, problems, trio.current_time())
            alerts += self.alerts.end_inherited(check, partial(self._is_over, check, up_s))
            if alerts:
                write_open_alerts(self.node.home.path, self.alerts.open)
            for alert in alerts:
                await (self._tell(alert) if check.is_news else self._report(alert))
            if check.name == _PEERS and (resolutions := stale_alert_writes(self.node)):
                await self._write(resolutions)

        await poll(self.node, "alerts", step, check.every_s, starts_now=True)

    def _own_reports(self, problems: list[Problem]) -> list[Problem]:
        """
        Return those problems of `peers` that this node reports.

        An alert that this node has raised goes on until the member is back. That holds even if
        another node has raised it first, or a failed commit has made this node forget whom it
        heard.
        """
        node = self.node
        raised = {about: it for (name, about), it in self.alerts.raised.items() if name == _PEERS}
        own = {
            it.subject: it
            for it in problems
            if not it.subject or it.subject in raised or is_reporter(node, it)
        }
        unheard = {about: it for about, it in raised.items() if about and is_unheard(node, about)}
        return list((unheard | own).values())

    def _is_over(self, check: Check, up_s: float, problem: Problem) -> bool:
        """Whether a problem from before the node's start has ended, if *check* does not find it."""
        if check.name == _PEERS and problem.subject:
            # The check knows only the members that it has heard since the start.
            return not is_unheard(self.node, problem.subject)
        return up_s > check.blind_s

    async def _tell(self, news: Alert) -> None:
        """News can come in bursts, so it waits for room, and leaves some for other alerts."""
        if news.is_over:
            return
        while self._in_flight >= CONCURRENT_ALERTS_MAX // 2:  # noqa: ASYNC110 - it is rare
            await trio.sleep(RETRY_S)
        self.dispatch(news)
        await trio.lowlevel.checkpoint()

    async def _report(self, alert: Alert) -> None:
        problem = alert.problem
        node = self.node
        fields = (("check", alert.check), ("found", problem.found), ("remedy", problem.remedy))
        if alert.is_over:
            node.log(Log("info", "alert.over", fields))
        else:
            node.log(Log("error", "alert.raised", fields))
        if alert.check == _PEERS:
            await self._record(alert)
        self.dispatch(alert)

    def dispatch(self, alert: Alert) -> None:
        """Start sending *alert* to each configured destination, such as a webhook or a mailbox."""
        problem = alert.problem
        node = self.node
        payload = payload_of(node, alert.check, alert.severity, problem.found, problem.remedy)
        payload |= {"state": "over"} if alert.is_over else {}
        settings = self.settings()
        nursery = self._nursery
        assert nursery is not None, "it runs"
        is_shared = any(check.is_shared for check in CHECKS if check.name == alert.check)
        for channel in settings.get("alerts", ()):
            if is_shared and not is_sender(node, channel, problem.topic):
                continue
            if problem.has_notice and has_notices(node, settings, channel):
                continue
            if self._in_flight < CONCURRENT_ALERTS_MAX:
                server = settings.get("mail_server", "localhost")
                nursery.start_soon(self._deliver, channel, payload, server)

    async def _record(self, alert: Alert) -> None:
        """Store or resolve a peer-down alert in the replicated data, so peers do not repeat it."""
        replica = self.node.replica
        if is_restricted(replica.store, replica.author):
            return
        records = (
            resolve_writes(replica, alert.problem.subject)
            if alert.is_over
            else alert_writes(replica, alert.problem, severity=alert.severity, nonce=os.urandom(16))
        )
        await self._write(records)

    async def _write(self, records: list[Write]) -> None:
        try:
            await self.node.submit(records)
        except MeshError as error:
            self.node.log(undelivered("the mesh", error))

    async def _deliver(self, channel: str, payload: dict[str, Any], mail_server: str) -> None:
        self._in_flight += 1
        try:
            for number in range(ATTEMPTS_MAX):
                try:
                    await trio.to_thread.run_sync(
                        partial(deliver, channel, payload, mail_server), abandon_on_cancel=True
                    )
                except (OSError, ValueError) as error:
                    if number == ATTEMPTS_MAX - 1:
                        self.node.log(undelivered(channel, error))
                        note_outcome(self.node, channel, error)
                        return
                    await trio.sleep(RETRY_S * 8**number)
                else:
                    note_outcome(self.node, channel, None)
                    return
        finally:
            self._in_flight -= 1


async def run_check(node: Node, check: Check, backup_folder: str) -> list[Problem]:
    """Run a health check and return its problems; an error or a timeout is also a problem."""
    began_s = trio.current_time()
    problems = await _probe(node, check, backup_folder)
    if problems is None and trio.current_time() - began_s > check.time_s + _LATE_S:
        # The timeout itself came late, so this process has stood still.
        problems = await _probe(node, check, backup_folder)
    if problems is None:
        message = f"{check.name}: no response within {check.time_s:g} s"
        return [Problem("", message, "check this machine's CPU and disk load")]
    return problems


async def _probe(node: Node, check: Check, backup_folder: str) -> list[Problem] | None:
    """Return the problems that *check* finds, or None at its timeout."""
    with trio.move_on_after(check.time_s):
        try:
            return await check.probe(node, backup_folder)
        except MeshError as error:
            return [Problem("", f"{check.name}: {error.message}", error.hint or "mesh doctor")]
    return None


async def run_monitor(
    node: Node,
    settings: Callable[[], Mapping[str, Any]],
    backup_folder: str = "",
    after_s: float = 0.0,
) -> None:
    """Send the alerts of *node*, and run its health checks from *after_s* on, until it stops."""
    alerts = Alerts(read_open_alerts(node.home.path))
    monitor = node.services.add(Monitor(node, settings, backup_folder, alerts))
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.services.get(Stalls).watch)
            nursery.start_soon(prune_peers, node)
            await monitor.run(after_s)
    finally:
        node.services.remove(Monitor)
        await announce_stop(node)


def notify_people(node: Node, message: str, remedy: str) -> None:
    """Send an alert that a person's attention is needed."""
    monitor = node.services.find(Monitor)
    if monitor is not None:
        monitor.dispatch(Alert("escalation", "high", Problem("", message, remedy)))


def lasting_problems(node: Node) -> dict[tuple[str, str], int]:
    """Count the problems that call for an alert, by each check's name and severity."""
    monitor = node.services.find(Monitor)
    if monitor is None:
        return {}
    now_s = trio.current_time()
    checks = (it for it in CHECKS if not it.is_news)
    return {(it.name, it.severity): monitor.alerts.count_lasting(it, now_s) for it in checks}


def backup_folder_of(node: Node) -> str:
    """Return the node's backup folder, or "" if it has none or is not monitored."""
    monitor = node.services.find(Monitor)
    return "" if monitor is None else monitor.backup_folder


def read_open_alerts(home: Path) -> dict[Subject, Problem]:
    """Return what `write_open_alerts` has stored. A missing or damaged file holds no alert."""
    problems = {}
    with suppress(OSError, ValueError, TypeError):
        for row in json.loads((home / OPEN_ALERTS_FILE).read_bytes()):
            match row:
                case [str(check), str(subject), str(found), str(remedy), bool(told), str(topic), _]:
                    problems[_RENAMED_CHECKS.get(check, check), subject] = Problem(
                        subject, found, remedy, told, topic
                    )
    return problems


def write_open_alerts(home: Path, problems: dict[Subject, Problem]) -> None:
    """Store the *problems*, if the disk allows it. An alert must not wait for a full disk."""
    rows = [[check, *astuple(problem)] for (check, _), problem in problems.items()]
    with suppress(OSError):
        if rows:
            (home / OPEN_ALERTS_FILE).write_text(json.dumps(rows), encoding="utf-8")
        else:
            (home / OPEN_ALERTS_FILE).unlink(missing_ok=True)
