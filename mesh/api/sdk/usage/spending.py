"""The model calls of one run, added up by tariff so that the node can price them."""

from __future__ import annotations

import subprocess
import warnings
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cache
from itertools import islice
from typing import Any, Final

from attrs import define, field

from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.usage.responses import Call, calls_of, has_usage
from mesh.core.errors import UsageError
from mesh.core.tariffs import Tariff, zero_cost_warning
from mesh.operations.arguments import check
from mesh.operations.specs.policy import COUNT_MAX, SPENT, USD_MAX

_GIT_S_MAX: Final = 5
#: How many members of a step's result are searched for a response. A guess.
_MEMBERS_MAX: Final = 20
#: The units of genai-prices that the node prices by its rates.
_USUAL_UNITS: Final = frozenset(
    f"{kind}_tokens" for kind in ("input", "output", "cache_read", "cache_write", "cache_write_1h")
)
#: Subdivisions of the usual units. Nearly all models charge the usual rate for them, so they do not
#: justify a lookup in the price table.
_USUAL_PARTS: Final = frozenset(
    f"{kind}_tokens" for kind in ("output_reasoning", "cache_write_5m", "input_text", "output_text")
)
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
    """One run's usage. Calls with a known cost are summed apart from those to be estimated."""

    _parts: dict[tuple[Tariff, bool], dict[str, float]] = field(factory=dict)
    #: The responses that steps have returned, by their ids, each with its step and position.
    _from_steps: dict[int, tuple[object, Scope, int]] = field(factory=dict)

    @property
    def spent(self) -> list[list[Any]]:
        """The value of `spent` in `loop_report`."""
        return [
            [tariff.model, {**part, "prompt_over": tariff.prompt_over}]
            for (tariff, _), part in self._parts.items()
        ]

    def note_step_result(self, value: object, step: Scope) -> None:
        """Remember the model responses in a step's result, so that each is counted once."""
        members: Iterable[object] = value.values() if isinstance(value, dict) else ()
        if isinstance(value, list):
            members = value
        for position, candidate in enumerate((value, *islice(members, _MEMBERS_MAX))):
            if has_usage(candidate):
                self._from_steps[id(candidate)] = (candidate, step, position)

    def source_of(self, response: object) -> tuple[Scope, int] | None:
        """Return the step that has returned *response*, and its position in that result."""
        found = self._from_steps.get(id(response))
        return None if found is None else found[1:]

    def add_response(self, response: object, model: str, provider: str) -> None:
        """Add the calls that *response* reports; *model* and *provider* replace its own."""
        for call in calls_of(response, model, provider):
            if call.doubt:
                counted = " and ".join(f"{n:,} {kind}" for kind, n in call.amounts.items())
                _warn_once(
                    f"{call.doubt}, so task.spend has counted it cautiously",
                    f", as {counted.replace('_', ' ')}; pass a whole response (of a stream, the "
                    "final one, with its usage), or `cost`",
                )
            amounts = {name: min(count, COUNT_MAX) for name, count in call.amounts.items()}
            if call.cost is None:
                # A program that names the host has said how its tokens are priced.
                doubts = {} if provider else _doubts(call)
                self.add(call.model, amounts | _surcharge(call) | doubts, call.provider)
            else:
                self._sum_up(
                    call.model, call.provider, {**amounts, "cost": min(call.cost, USD_MAX)}
                )
            for omission in call.omissions:
                _warn_of_omission(omission)
            for name in call.unread:
                _warn_once(
                    f"task.spend does not read the response's {name}",
                    "; if the provider charges extra for that, add it with task.spend(cost=…)",
                )

    def add(self, model: str, amounts: Mapping[str, Any], provider: str = "") -> None:
        """Add one call. Raises UsageError."""
        check(SPENT, given := dict(amounts))
        if not given:
            raise UsageError(
                "task.spend was given no amount", hint="pass a response, `cost`, or tokens"
            )
        written = max(given.get("cache_write_tokens", 0), given.get("cache_write_1h_tokens", 0))
        if written > given.get("input_tokens", 0):
            # Anthropic reports cache writes separately from `input_tokens`. The call has been paid
            # for, so correct the count instead of raising.
            _warn_once(
                "task.spend has added cache_write_tokens to input_tokens, which omitted them",
                "; pass the provider's response in place of its counts",
            )
            given["input_tokens"] = min(given.get("input_tokens", 0) + written, COUNT_MAX)
        given["cache_write_tokens"] = written
        if given.get("cost") == 0 and any(given.values()) and model not in free_models():
            del given["cost"]
            warnings.warn(zero_cost_warning(model), stacklevel=1)
        self._sum_up(model, provider, given)

    def _sum_up(self, model: str, provider: str, given: dict[str, Any]) -> None:
        if model and model in free_models():
            given["cost"] = 0
        prompt_tokens = given.get("input_tokens", 0) + given.get("cached_tokens", 0)
        tariff = Tariff.of(_full_name(model, provider), prompt_tokens)
        if "cost" not in given and (fee := _request_fee_usd(tariff.model)):
            given["surcharge"] = given.get("surcharge", 0) + fee
        totals = self._parts.setdefault((tariff, "cost" in given), {})
        totals.update({name: totals.get(name, 0) + amount for name, amount in given.items()})
        if totals.get("doubtful_cost", 0) > USD_MAX:
            totals["doubtful_cost"] = USD_MAX


def _full_name(model: str, provider: str) -> str:
    return f"{provider}/{model}" if provider and model else model


def _request_fee_usd(full_name: str) -> float:
    # Only hosts that must be named have such a fee, and loading the price table takes a second.
    if "/" not in full_name:
        return 0.0
    from mesh.features.agents.prices import request_fee_usd  # noqa: PLC0415 - slow to import

    return request_fee_usd(full_name)


def _doubts(call: Call) -> dict[str, float]:
    if not call.doubtful_cost or call.model in free_models():
        return {}
    _warn_once(
        "a response states a cost, which is too high to be dollars",
        ", so only a hard budget counts it; if it is in another unit, pass `provider`",
    )
    return {"doubtful_cost": min(call.doubtful_cost, USD_MAX)}


def _surcharge(call: Call) -> dict[str, float]:
    """Return the `surcharge` of a call that has used more than ordinary tokens, if it has one."""
    unusual = sorted(call.units.keys() - _USUAL_UNITS - _USUAL_PARTS)
    if not (unusual or call.context) or call.model in free_models():
        return {}
    from mesh.features.agents.prices import surcharge_usd  # noqa: PLC0415 - slow to import

    usual = {name: count for name, count in call.units.items() if name in _USUAL_UNITS}
    model = _full_name(call.model, call.provider)
    usd = surcharge_usd(model, call.units, usual, call.context)
    # The table answers with the usual price for a tier that it lacks.
    unpriced = [
        f"{name} {value}"
        for name, value in call.context.items()
        if not surcharge_usd(model, usual, usual, {name: value})
    ]
    # A surcharge of 0 is plausible for audio or image tokens, which may cost the same as text. A
    # search is never free, so there 0 means that the price is unknown.
    if usd is None or (not usd and not all(name.endswith("_tokens") for name in unusual)):
        unpriced = [*unusual, *unpriced]
    if unpriced:
        _warn_of_omission(f"the price of {', '.join(unpriced)} of {call.model or 'a model'}")
    return {"surcharge": max(-USD_MAX, min(usd, USD_MAX))} if usd else {}


def _warn_of_omission(what: str) -> None:
    _warn_once(f"task.spend leaves out {what}", "; add that with task.spend(cost=…)")


def _warn_once(cause: str, rest: str) -> None:
    if cause not in _warned:
        _warned.add(cause)
        log_warning(cause + rest)
