"""
Sends the notices that the setting `notify` asks for, each once across the mesh.

Every node derives the same notices from its replica. The first in rank (`senders`) sends them, and
then records in its profile what it has told. All nodes read all records, so a restart or a change
of sender repeats nothing. What stays untold is sent by the next in rank after a delay, which covers
a sender that is up but cannot reach the channel.

A notice is repeated if its sender dies between sending and recording, and each side of a partition
sends its own.

Sending on events would lose what happens while the sender is down, recording first would lose a
notice in a crash, and a vote on the sender would leave a minority unable to send.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import trio

from crdt.classes import define, field
from mesh.core.backoff import Backoff
from mesh.core.errors import MeshError
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.features.index.service import index_of
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.context import Context
lazy from mesh.features.monitoring import notices
lazy from mesh.features.monitoring.channels import (
    deliver,
    is_remote,
    note_outcome,
    payload_of,
    undelivered,
)
lazy from mesh.features.monitoring.notices import KEY_CHARACTERS, Activity, Need, Notice
lazy from mesh.features.monitoring.senders import channel_digest, sender_rank
lazy from mesh.features.reporting.waiting.survey import Survey

NEEDS_PERSON: Final = "needs-person"
FINISHED: Final = "finished"
_SEVERITIES: Final = {NEEDS_PERSON: "medium", FINISHED: "low"}

# These times are guesses.
#: The delay from a change to the next look, and between looks while a notice is waiting.
POLL_S: Final = 5.0
#: Some waits begin by time alone, so the tasks are looked at this often even if nothing is written.
LOOK_S_MAX: Final = 60.0
#: A burst ends when nothing has been added for this long, or at the latest after `GROUP_S_MAX`.
#: A node that has just started catches up meanwhile.
GROUP_S: Final = 20.0
GROUP_S_MAX: Final = 60.0
#: How long nothing must have moved, and how long if tasks are ready that no agent takes.
QUIET_S: Final = 30.0
IDLE_S: Final = 600.0
#: The least time between two notices of a topic. It doubles while they keep coming.
PAUSE_S_MIN: Final = 60.0
PAUSE_S_MAX: Final = 600.0
#: The delay for each rank.
TAKEOVER_S: Final = 120.0
#: The delay after a failed delivery, which doubles up to `PAUSE_S_MAX`, and the time for one.
RETRY_S: Final = 5.0
_DELIVERY_S_MAX: Final = 60.0
#: Needs that have ended and stay on record, so that one which flaps is told once.
_ENDED_MAX: Final = 100
#: The first report follows only runs this recent, and covers a day.
_FIRST_RUN_MS: Final = 3_600_000
_FIRST_PERIOD_MS: Final = 86_400_000
#: Looking at the tasks takes at most one part in this many of the node's time.
_DUTY: Final = 20


class Told(NamedTuple):
    """
    What one node has sent to one channel on one topic.

    Attributes:
        at_ms: When it last did.
        pause_ms: The least time until the next notice.
        run_ms: Of a report: the time of the latest run that it covers.
        keys: Of the needs, the latest first; or of the report. They are joined to save space.
    """

    at_ms: int = 0
    pause_ms: int = 0
    run_ms: int = 0
    keys: str = ""

    def listed(self) -> list[str]:
        starts = range(0, len(self.keys), KEY_CHARACTERS)
        return [self.keys[start : start + KEY_CHARACTERS] for start in starts]


@define(eq=False)
class _Route:
    """One topic on one channel. `told` stands in for the profile if that cannot be written."""

    topic: str
    channel: str
    #: No run up to this time calls for a report.
    run_ms: int
    told: Told | None = None
    retries: Backoff = field(factory=Backoff)


@define(eq=False)
class Notifier:
    """A background service; `settings` returns the node's current configuration."""

    node: Node
    settings: Callable[[], Mapping[str, Any]]
    _routes: dict[tuple[str, str], _Route] = field(factory=dict)
    #: Since when this node has seen each current need, and the current activity.
    _seen_s: dict[str | Activity, float] = field(factory=dict)

    async def run(self) -> None:
        await poll(self.node, "notices", self.step, POLL_S, starts_now=True, quiet_s=LOOK_S_MAX)

    async def step(self) -> float | None:
        """Send the notices that are due. Return the pause, or None to wait for a change."""
        node = self.node
        began_s = self._now_s()
        self._follow_settings()
        if not self._routes or node.replica.entry_store.is_behind:
            self._seen_s = {}
            return None
        is_waiting = index_of(node).indexer.is_lagging
        context = Context(node, is_running=True)
        survey = await Survey.of(context, node.replica.store.root)
        needs = await notices.needs(context, survey)
        activity = await notices.activity(context, survey)
        await node.settled()
        present: list[str | Activity] = [activity, *(need.key for need in needs)]
        now_s = self._now_s()
        self._seen_s = {key: self._seen_s.get(key, now_s) for key in present}
        async with trio.open_nursery() as nursery:
            for route in self._routes.values():
                if route.topic == NEEDS_PERSON:
                    is_waiting |= self._tell_needs(nursery, route, survey, needs)
                elif activity is not Activity.BUSY:
                    # An error must not cancel a delivery that is under way.
                    with suppress(MeshError):
                        is_waiting |= await self._tell_report(nursery, route, activity)
        pause_s = min(max(POLL_S, _DUTY * (now_s - began_s)), LOOK_S_MAX)
        return pause_s if is_waiting or pause_s > POLL_S else None

    def _now_s(self) -> float:
        return self.node.now().mono_ms / 1_000

    def _follow_settings(self) -> None:
        settings = self.settings()
        run_ms = self.node.now().wall_ms - _FIRST_RUN_MS
        names = [(t, c) for t in settings.get("notify", ()) for c in settings.get("alerts", ())]
        if set(names) != self._routes.keys():
            self._routes = {name: self._routes.get(name) or _Route(*name, run_ms) for name in names}

    def _tell_needs(
        self, nursery: trio.Nursery, route: _Route, survey: Survey, needs: list[Need]
    ) -> bool:
        """Start sending the untold needs if they are due; return whether there are any."""
        records = self._records(route)
        known = dict.fromkeys(key for record in records for key in record.listed())
        if not (new := [need for need in needs if need.key not in known]):
            return False
        seen_s = [self._seen_s[need.key] for need in new]
        if self._is_due(route, records[0], min(max(seen_s) + GROUP_S, min(seen_s) + GROUP_S_MAX)):
            context = Context(self.node, is_running=True)
            current = [need.key for need in needs]
            ended = [key for key in known if key not in self._seen_s][:_ENDED_MAX]
            told = records[0]._replace(keys="".join([*current, *ended]))
            notice = notices.needs_notice(context, survey, new, len(needs))
            nursery.start_soon(self._send, route, notice, told)
        return True

    async def _tell_report(self, nursery: trio.Nursery, route: _Route, activity: Activity) -> bool:
        """Start sending the report if it is due; return whether agents ran since the last one."""
        context = Context(self.node, is_running=True)
        last = self._records(route)[0]
        covered_ms = max(last.run_ms, route.run_ms)
        if (run_ms := await notices.latest_run_ms(context, covered_ms)) == covered_ms:
            return False
        is_idle = activity is Activity.IDLE
        now_ms = self.node.now().wall_ms
        # A short run may have begun and ended between two looks.
        quiet_since_s = max(self._seen_s[activity], self._now_s() - max(0, now_ms - run_ms) / 1_000)
        if self._is_due(route, last, quiet_since_s + (IDLE_S if is_idle else QUIET_S)):
            since_ms = min(last.at_ms, now_ms) or now_ms - _FIRST_PERIOD_MS
            notice = await notices.report_notice(context, since_ms, is_idle=is_idle)
            if notice.key == last.keys:
                # The runs changed nothing, as when a paused worker tries its quota again.
                route.run_ms = run_ms
            else:
                told = last._replace(run_ms=run_ms, keys=notice.key)
                notice = notice._replace(key=notices.key_of(notice.key, run_ms))
                nursery.start_soon(self._send, route, notice, told)
        return True

    def _is_due(self, route: _Route, last: Told, ready_s: float) -> bool:
        node = self.node
        now_s = self._now_s()
        rested_s = (abs(node.now().wall_ms - last.at_ms) - last.pause_ms) / 1_000
        delay_s = sender_rank(node, route.channel, route.topic) * TAKEOVER_S
        return route.retries.is_due(now_s) and min(now_s - ready_s, rested_s) >= delay_s

    def _field(self, route: _Route) -> str:
        return f"_told_{channel_digest(self.node, route.channel, route.topic)}"

    def _records(self, route: _Route) -> list[Told]:
        """Return what the nodes have told on a route, the latest first; never an empty list."""
        node = self.node
        name = self._field(route)
        # Each node has a console and files of its own.
        members = publishers(node, name) if is_remote(route.channel) else ()
        records = [route.told or Told()]
        for author in {node.node_key, *members}:
            match profile_field(node.replica, author, name):
                case [int(at_ms), int(pause_ms), int(run_ms), str(keys)]:
                    pause_ms = min(pause_ms, round(1_000 * PAUSE_S_MAX))
                    records.append(Told(at_ms, pause_ms, run_ms, keys))
        return sorted(records, reverse=True)

    async def _send(self, route: _Route, notice: Notice, told: Told) -> None:
        """Try once. A later look tries again, with what is then still untold."""
        node = self.node
        severity = _SEVERITIES[route.topic]
        payload = payload_of(
            node, route.topic, severity, notice.headline, "mesh report", task=notice.task
        )
        payload |= {"id": notice.key, "details": notice.details}
        server = self.settings().get("mail_server", "localhost")
        try:
            with trio.fail_after(_DELIVERY_S_MAX):
                send = partial(deliver, route.channel, payload, server)
                await trio.to_thread.run_sync(send, abandon_on_cancel=True)
        except (OSError, ValueError, trio.TooSlowError) as error:
            if not route.retries.tries:
                node.log(undelivered(route.channel, error))
            route.retries.pause(self._now_s(), RETRY_S, PAUSE_S_MAX)
            note_outcome(node, route.channel, error)
            return
        note_outcome(node, route.channel, None)
        now_ms = node.now().wall_ms
        is_steady = (now_ms - told.at_ms) / 1_000 < 2 * PAUSE_S_MAX
        doubled_s = 2 * told.pause_ms / 1_000 if is_steady else 0
        pause_s = min(max(doubled_s, PAUSE_S_MIN), PAUSE_S_MAX)
        route.told = told._replace(at_ms=now_ms, pause_ms=round(1_000 * pause_s))
        route.retries.reset()
        name = self._field(route)
        # The disk may be full, or this member may only read.
        with suppress(MeshError):
            await node.submit(
                profile_writes(node.replica, name, [*route.told], node_name=node.name)
            )


def has_notices(node: Node, settings: Mapping[str, Any], channel: str) -> bool:
    """Return whether this node or another tells *channel* what needs a person."""
    return (
        NEEDS_PERSON in settings.get("notify", ()) or sender_rank(node, channel, NEEDS_PERSON) > 0
    )
