"""Tracks a node's idle agents: those that asked for a task and found none."""

from __future__ import annotations

from typing import Final

from crdt.classes import define, field

#: An agent that has not asked for this long is no longer waiting, in ms: three `mesh work` pauses.
IDLE_TIMEOUT_MS: Final = 15_000
#: Sessions tracked. Beyond this, the one that asked least recently is evicted. An estimate.
WAITING_MAX: Final = 4_096


@define
class IdleAgents:
    """The agents waiting for a task, with when each started and last asked, in monotonic ms."""

    _sessions: dict[str, tuple[int, int]] = field(factory=dict)

    def found_none(self, session: str, now_ms: int) -> None:
        """Record that the agent *session* asked for a task and found none."""
        since_ms, _ = self._sessions.pop(session, (now_ms, now_ms))
        if len(self._sessions) >= WAITING_MAX:
            del self._sessions[next(iter(self._sessions))]
        self._sessions[session] = since_ms, now_ms

    def found(self, session: str) -> None:
        """Record that the agent *session* has got a task and is no longer waiting."""
        self._sessions.pop(session, None)

    def count(self, now_ms: int) -> int:
        """Return the number of agents waiting for a task. Cost: O(expired agents)."""
        while self._sessions:
            session = next(iter(self._sessions))
            if self._sessions[session][1] + IDLE_TIMEOUT_MS > now_ms:
                break
            del self._sessions[session]
        return len(self._sessions)

    def waited_ms(self, session: str, now_ms: int) -> int:
        """Return how long the agent *session* has been waiting for a task."""
        self.count(now_ms)
        return now_ms - self._sessions.get(session, (now_ms, now_ms))[0]
