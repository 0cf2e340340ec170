"""Keeping what agents report of their subscriptions, and leaving a share of those unused."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from attrs import define, field

from mesh.core.allowances import Allowance, below_reserve, latest
from mesh.runs.outcomes import Fault, Outcome, Report
from mesh.storage import login_usage
from mesh.storage.login_usage import LoginUsage
from mesh.worker.agents import payers
from mesh.worker.agents.transcript import Profile


@define
class Reserve:
    """
    The allowances of the logins that a worker in *folder* uses, as stored in the node's *home*.

    All jobs share it. With a *percent* of 0 it only keeps the reports. Times are Unix seconds.
    """

    home: Path
    folder: Path
    percent: int = 0
    _logins: dict[str, str] = field(factory=dict)
    #: By agent: the usage that could not be written to its file.
    _noted: dict[str, LoginUsage] = field(factory=dict)
    _warned: set[str] = field(factory=set)
    _lock: threading.Lock = field(factory=threading.Lock)

    def pause(self, profile: Profile, now_s: float) -> Report | None:
        """Return the cause for which no run of the agent may start, if there is one."""
        if not self.percent:
            return None
        with self._lock:
            low = below_reserve(self._usage(profile).allowances, self.percent, now_s)
        if low is None:
            return None
        text = (
            f"{profile.name} has {low.left_percent:g} % left of its allowance ({low.name}), and "
            f"the reserve is {self.percent} %"
        )
        return Report(Outcome.WORKER_FAILED, text, Fault.QUOTA, low.holds_until_s)

    def note(self, profile: Profile, allowances: Iterable[Allowance], now_s: float) -> None:
        dated = [
            it._replace(reported_s=int(min(it.reported_s or now_s, now_s))) for it in allowances
        ]
        with self._lock:
            usage = self._usage(profile)
            self._store(profile, usage._replace(allowances=latest((*usage.allowances, *dated))))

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
