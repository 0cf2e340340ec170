"""The model calls of one run, added up by tariff so that the node can price them."""

from __future__ import annotations

import subprocess
import warnings
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Any, Final

from attrs import define, field

from mesh.core.errors import UsageError
from mesh.core.tariffs import Tariff, zero_cost_warning
from mesh.operations.arguments import check
from mesh.operations.specs.policy import SPENT

_GIT_S_MAX: Final = 5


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

    def add(self, model: str, amounts: Mapping[str, Any]) -> None:
        """Add one call. Raises UsageError."""
        check(SPENT, given := dict(amounts))
        if not given:
            raise UsageError("task.spend was given no amount", hint="pass `cost`, or tokens")
        fresh = given.get("input_tokens", 0)
        written = max(given.get("cache_write_tokens", 0), given.get("cache_write_1h_tokens", 0))
        if written > fresh:
            raise UsageError(
                f"{written} tokens were written to the cache, but input_tokens is {fresh}",
                hint="include the written tokens in input_tokens",
            )
        given["cache_write_tokens"] = written
        if model and model in free_models():
            given["cost"] = 0
        elif given.get("cost") == 0 and any(given.values()):
            del given["cost"]
            warnings.warn(zero_cost_warning(model), stacklevel=1)
        tariff = Tariff.of(model, fresh + given.get("cached_tokens", 0))
        totals = self._parts.setdefault((tariff, "cost" in given), {})
        totals.update({name: totals.get(name, 0) + amount for name, amount in given.items()})
