"""Keeping what agents report of their subscriptions, and leaving a share of those unused."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from attrs import define, field

from mesh.core.allowances import INCLUDED_USAGE, Allowance, below_reserve, latest, on_credits
from mesh.runs.outcomes import Fault, Outcome, Report
from mesh.storage import login_usage
from mesh.storage.login_usage import LoginUsage
from mesh.worker.agents import payers
from mesh.worker.agents.transcript import Profile


@define
class Reserve:
    """
    The allowances of the logins that a worker in *folder* uses, as stored in the node's *home*.

    All jobs share it. It keeps *percent* of each allowance unused, and paid credits too unless
    it *allows_credits*. Times are Unix seconds.
    """

    home: Path
    folder: Path
    percent: int = 0
    allows_credits: bool = False
    _logins: dict[str, str] = field(factory=dict)
    #: By agent: the usage that could not be written to its file.
    _noted: dict[str, LoginUsage] = field(factory=dict)
    _warned: set[str] = field(factory=set)
    _lock: threading.Lock = field(factory=threading.Lock)

    def pause(self, profile: Profile, now_s: float) -> Report | None:
        """Return the cause for which no run of the agent may start, if there is one."""
        with self._lock:
            allowances = self._usage(profile).allowances
        if cause := self.refusal_of_credits(profile, allowances, now_s):
            return cause
        if (low := below_reserve(allowances, self.percent, now_s)) is None:
            return None
        text = (
            f"{profile.name} has {low.left_percent:g} % left of its allowance ({low.name}), and "
            f"the reserve is {self.percent} %"
        )
        return Report(Outcome.WORKER_FAILED, text, Fault.QUOTA, low.holds_until_s)

    def refusal_of_credits(
        self, profile: Profile, allowances: Iterable[Allowance], now_s: float
    ) -> Report | None:
        """Return the cause to stop, if *allowances* tell of paid credits that nobody allowed."""
        if self.allows_credits or not (used_up := on_credits(_dated(allowances, now_s), now_s)):
            return None
        text = (
            f"{profile.name} has used up its subscription, and would go on with paid credits; to "
            "allow that, add --paid-credits"
        )
        reset_at_s = used_up.holds_until_s
        return Report(Outcome.WORKER_FAILED, text, Fault.QUOTA, reset_at_s, is_agents_fault=True)

    def note(self, profile: Profile, allowances: Iterable[Allowance], now_s: float) -> None:
        with self._lock:
            usage = self._usage(profile)
            # Only a worker that goes on can learn that the credits have ended before the reset.
            ended = INCLUDED_USAGE if self.allows_credits else None
            earlier = (it for it in usage.allowances if it.name != ended)
            known = latest((*earlier, *_dated(allowances, now_s)))
            self._store(profile, usage._replace(allowances=known))

    def note_limit(self, profile: Profile, now_s: float) -> None:
        """Note that a usage limit has refused a run."""
        with self._lock:
            self._store(profile, self._usage(profile)._replace(limited_s=now_s))

    def warning_of_silence(self, profile: Profile) -> str | None:
        """Return the warning that an agent reports no allowance, unless it was given before."""
        with self._lock:
            if not self.percent or profile.name in self._warned:
                return None
            self._warned.add(profile.name)
        return (
            f"warning: {profile.name} reports no allowance, so the reserve cannot stop it; only "
            "Claude Code and Codex report one, with a subscription"
        )

    def _login(self, profile: Profile) -> str:
        if profile.name not in self._logins:
            self._logins[profile.name] = payers.login_key(profile, self.folder)
        return self._logins[profile.name]

    def _usage(self, profile: Profile) -> LoginUsage:
        empty = LoginUsage(profile.name)
        # Other workers of this machine may use the same login.
        stored = login_usage.read(self.home, self._login(profile)) or empty
        own = self._noted.get(profile.name, empty)
        allowances = latest((*stored.allowances, *own.allowances))
        return LoginUsage(profile.name, allowances, max(stored.limited_s, own.limited_s))

    def _store(self, profile: Profile, usage: LoginUsage) -> None:
        self._noted[profile.name] = usage
        with suppress(OSError):
            login_usage.write(self.home, self._login(profile), usage)
            del self._noted[profile.name]


def _dated(allowances: Iterable[Allowance], now_s: float) -> list[Allowance]:
    return [it._replace(reported_s=int(min(it.reported_s or now_s, now_s))) for it in allowances]
