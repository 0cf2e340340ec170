"""
The pacers of one Python loop: one for each of the `groups` that has failed, and one for the whole.

A group's pacer hears all that happens in the group, so a loop with one group behaves as if it had
one pacer. The pacer of the whole hears all successes, but only a group's first failure. Outside
tenants, all groups share the loop's slowdown. A tenant's rate limit is usually its own, so only its
first failure withholds a job.

A group pauses for its own backlog, so that a few bad inputs fail quickly beside a long sound queue.
But until the loop has proved sound elsewhere, a swarm's failures may be an outage of all swarms,
and the backlog of the whole loop counts.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from attrs import define, evolve, field

from mesh.core.bounded import put_newest
from mesh.runs.groups import FORGOTTEN_AFTER_S, GROUPS_MAX, Group
from mesh.runs.pacer import Failure, Outlook, Pacer, Pause, Source


@define
class PacedGroup:
    """
    A group that has failed in this loop.

    Attributes:
        failed_s: When its present row of failures began.
        awaited_s: Since when a try has been due without finding a task.
    """

    group: Group
    pacer: Pacer
    failed_s: float = math.inf
    awaited_s: float = math.inf


@define
class Tries:
    """
    What one request for tasks does about the paused groups, by their keys.

    Attributes:
        pauses: The groups from which it may take one task each.
        places: For each of those groups that has not been searched yet, where in its queue to look
            first.
        until_s: When the request must end, since another try may be due.
    """

    skipped: list[str] = field(factory=list)
    pauses: dict[str, Pause] = field(factory=dict)
    places: dict[str, float] = field(factory=dict)
    until_s: float = math.inf


class GroupPacers:
    """The pacer *whole*, and those of its groups by their keys."""

    def __init__(self, whole: Pacer) -> None:
        self.whole = whole
        self._groups: dict[str, PacedGroup] = {}
        #: Those of them that have failed since their last success.
        self._failing: dict[str, PacedGroup] = {}
        self._succeeded_s = -math.inf
        #: The latest time at which a run began that has succeeded.
        self._sound_s = -math.inf

    def failing(self) -> list[Group]:
        return [paced.group for paced in self._failing.values()]

    def paused(self) -> dict[str, tuple[PacedGroup, Pause]]:
        """Return the paused groups by their keys."""
        pauses = ((key, paced, paced.pacer.pause) for key, paced in self._failing.items())
        return {key: (paced, pause) for key, paced, pause in pauses if pause is not None}

    def pause_of(self, group: Group) -> Pause | None:
        paced = self._failing.get(group.key)
        return None if paced is None else paced.pacer.pause

    def pauses_over(self, group: Group) -> list[Pause | None]:
        """Return the pauses of the whole, of *group*, and of its wider group if it has one."""
        return [self.whole.pause, *map(self.pause_of, group.with_wider())]

    def failing_within(self, key: str) -> list[str]:
        """Return the keys of the tenants' failing groups whose wider group has this *key*."""
        return [it.key for it in self.failing() if it.wider is not None and it.wider.key == key]

    def begin_tries(self, now_s: float) -> Tries:
        """Give the tries that are due to one request for tasks, which must call `end_tries`."""
        tries = Tries()
        for key, (paced, pause) in self.paused().items():
            if (place := pause.begin_try(now_s)) is None:
                tries.skipped.append(key)
            else:
                tries.pauses[key] = pause
                if paced.awaited_s == math.inf:
                    paced.awaited_s = now_s
                    tries.places[key] = place
            tries.until_s = min(tries.until_s, pause.next_try_s)
        return tries

    def end_tries(self, tries: Tries, taken: Collection[str], now_s: float) -> None:
        """Note the groups that a request has *taken* tasks from. The other tries stay due."""
        for key, pause in tries.pauses.items():
            paced = self._failing.get(key)
            if paced is None or paced.pacer.pause is not pause:
                continue
            if key in taken or key in tries.places:
                paced.awaited_s = math.inf
            if key not in taken:
                pause.next_try_s = now_s

    def forget_idle(self, now_s: float) -> None:
        """Forget the paused groups that have no tasks left; see `FORGOTTEN_AFTER_S`."""
        for key, (paced, pause) in self.paused().items():
            is_idle = now_s >= paced.awaited_s + FORGOTTEN_AFTER_S
            if is_idle and self._succeeded_s > pause.began_s:
                del self._failing[key]
                self._groups.pop(key, None)

    def note_success(self, group: Group, task: str, *, began_s: float, now_s: float) -> None:
        self._succeeded_s = now_s
        self._sound_s = max(self._sound_s, began_s)
        self.whole.note_success(task, began_s=began_s, now_s=now_s)
        for paced in filter(None, map(self._known, group.with_wider())):
            paced.pacer.note_recovery(task, began_s=began_s)
            if paced.pacer.pause is None:
                self._failing.pop(paced.group.key, None)

    def note_no_verdict(self, group: Group, *, began_s: float, now_s: float) -> None:
        self.whole.note_no_verdict(began_s=began_s, now_s=now_s)
        for paced in filter(None, map(self._known, group.with_wider())):
            paced.pacer.note_no_verdict(began_s=began_s, now_s=now_s)

    def note_failure(
        self,
        group: Group,
        failure: Failure,
        now_s: float,
        *,
        of_loop: Outlook | None,
        of_group: Outlook | None,
    ) -> bool:
        """
        Record a failure, and return whether the task is spared the use of an attempt.

        *of_loop* counts the tasks of the whole loop, and *of_group* only those of *group*.
        """
        if self.whole.is_off:
            return False
        failing = self.failing()
        is_news = all(it.is_new_among(failing) for it in group.with_wider())
        is_first = group.key not in self._failing
        stands_alone = group.is_tenant or self._is_sound_beside(group)
        is_spared = self._note_in(group, failure, of_group if stands_alone else of_loop, now_s)
        # One task's last retry is a reason to pause only its group.
        of_loop = of_loop and evolve(of_loop, is_last_retry=False)
        has_slowed_loop = not group.is_tenant
        if (wider := group.wider) is not None and (is_first or self.pause_of(wider)):
            is_spared |= self._note_in(wider, failure, of_loop, now_s)
            has_slowed_loop = True
        if not is_news and self.whole.pause is None:
            if not is_spared:
                self.whole.note_used_attempt(failure, of_loop)
            return is_spared
        if failure.source is Source.RATE_LIMIT and has_slowed_loop:
            failure = evolve(failure, source=Source.OUTAGE)
        return self.whole.note_failure(failure, of_loop, now_s) or is_spared

    def _is_sound_beside(self, group: Group) -> bool:
        """Whether a run has begun and succeeded since *group* started to fail."""
        paced = self._failing.get(group.key)
        return paced is not None and paced.failed_s < self._sound_s

    def _note_in(
        self, group: Group, failure: Failure, outlook: Outlook | None, now_s: float
    ) -> bool:
        paced = self._known(group)
        if paced is None:
            paced = PacedGroup(group, self.whole.for_group(is_tenant=group.is_tenant))
        if group.key not in self._failing:
            paced.failed_s = now_s
        put_newest(self._groups, group.key, paced, GROUPS_MAX)
        is_spared = paced.pacer.note_failure(failure, outlook, now_s)
        if paced.pacer.is_failing:
            put_newest(self._failing, group.key, paced, GROUPS_MAX)
        return is_spared

    def _known(self, group: Group) -> PacedGroup | None:
        return self._failing.get(group.key) or self._groups.get(group.key)
