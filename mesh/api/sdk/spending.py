"""The model calls of one run, added up by tariff so that the node can price them."""

from __future__ import annotations

import subprocess
import warnings
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Any, Final

from attrs import define, field

from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.responses import calls_of
from mesh.core.errors import UsageError
from mesh.core.tariffs import Tariff, zero_cost_warning
from mesh.operations.arguments import check
from mesh.operations.specs.policy import COUNT_MAX, SPENT

_GIT_S_MAX: Final = 5
_warned: Final[set[str]] = set()


@cache
def free_models() -> frozenset[str]:
    """Return `mesh.freeModel` as git has it in the working directory. It is read once."""
    with suppress(OSError, subprocess.SubprocessError):
        argv = ("git", "config", "--get-all", "mesh.freeModel")
        listed = subprocess.check_output(argv, stderr=subprocess.DEVNULL, timeout=_GIT_S_MAX)  # noqa: S603
        return frozenset(listed.decode(errors="replace").split())
    return frozenset()


@define
class Spending:
    """Keeps the calls with a cost apart from those that need an estimate."""

    _parts: dict[tuple[Tariff, bool], dict[str, float]] = field(factory=dict)

    @property
    def spent(self) -> list[list[Any]]:
        """The value of `spent` in `loop_report`."""
        return [
            [tariff.model, {**part, "prompt_over": tariff.prompt_over}]
            for (tariff, _), part in self._parts.items()
        ]

    def add_response(self, response: object, model: str, provider: str) -> None:
        """Add the calls that *response* reports; *model* and *provider* replace its own."""
        for call in calls_of(response):
            if call.doubt:
                counted = " and ".join(f"{n:,} {kind}" for kind, n in call.amounts.items())
                _warn_once(
                    f"{call.doubt}, so task.spend has counted it cautiously",
                    f", as {counted.replace('_', ' ')}; pass a whole response (of a stream, the "
                    "final one, with its usage), or `cost`",
                )
            amounts = {name: min(count, COUNT_MAX) for name, count in call.amounts.items()}
            self.add(model or call.model, amounts, provider or call.provider)

    def add(self, model: str, amounts: Mapping[str, Any], provider: str = "") -> None:
        """Add one call. Raises UsageError."""
        check(SPENT, given := dict(amounts))
        if not given:
            raise UsageError(
                "task.spend was given no amount", hint="pass a response, `cost`, or tokens"
            )
        written = max(given.get("cache_write_tokens", 0), given.get("cache_write_1h_tokens", 0))
        if written > given.get("input_tokens", 0):
            # Anthropic counts them apart. The call has been paid for, so this is no time to raise.
            _warn_once(
                "task.spend has added cache_write_tokens to input_tokens, which omitted them",
                "; pass the provider's response in place of its counts",
            )
            given["input_tokens"] = min(given.get("input_tokens", 0) + written, COUNT_MAX)
        given["cache_write_tokens"] = written
        if model and model in free_models():
            given["cost"] = 0
        elif given.get("cost") == 0 and any(given.values()):
            del given["cost"]
            warnings.warn(zero_cost_warning(model), stacklevel=1)
        name = f"{provider}/{model}" if provider and model else model
        tariff = Tariff.of(name, given.get("input_tokens", 0) + given.get("cached_tokens", 0))
        totals = self._parts.setdefault((tariff, "cost" in given), {})
        totals.update({name: totals.get(name, 0) + amount for name, amount in given.items()})


def _warn_once(cause: str, rest: str) -> None:
    if cause not in _warned:
        _warned.add(cause)
        log_warning(cause + rest)
