"""
What a run has used, added up by tariff so that its node can price it.

Each request that was seen is on the bill. An agent's totals add only what exceeds those requests.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import reduce
from typing import Any, Final

from attrs import define, evolve, field

from mesh.core.tariffs import Tariff
from mesh.worker.agents.metering import NOTHING, Counts, Meter
from mesh.worker.agents.requests import Request
from mesh.worker.agents.transcript import Transcript

#: Further tariffs count as an unknown model.
_TARIFFS_MAX: Final = 60
_MODEL_CHARACTERS_MAX: Final = 200
_KINDS: Final = ("input_tokens", "cached_tokens", "output_tokens")


@define
class Bill:
    """
    The usage of a run's turns.

    Attributes:
        used: Its cost is the agent's own figure, which is for *priced_tokens*.
        zero_priced: The models that are not free, but whose tokens were reported at a cost of 0.
    """

    used: Counts = NOTHING
    priced_tokens: float = 0
    zero_priced: frozenset[str] = frozenset()
    #: The part of the run's cost that needs no estimate, and the tokens that do.
    _known_usd: float = 0
    _unpriced: dict[Tariff, Counter[str]] = field(factory=dict)

    @property
    def arguments(self) -> dict[str, Any]:
        """Its arguments of `usage_record`."""
        used = self.used
        arguments: dict[str, Any] = {
            **{kind: it and round(it) for kind, it in zip(_KINDS, used[:3], strict=True)},
            # A cost of 0 says that the whole run is free.
            "cost": used.cost_usd or None if self._unpriced else used.cost_usd,
        }
        if self.priced_tokens not in {0, used.tokens}:
            arguments["priced_tokens"] = round(self.priced_tokens)
        if used.tokens:
            arguments["spent"] = [["", {"cost": self._known_usd}]] + [
                [model, {"cache_write_tokens": 0, **tokens, "prompt_over": over, "fast": is_fast}]
                for (model, over, is_fast), tokens in self._unpriced.items()
            ]
        return arguments

    def with_turn(self, turn: Transcript, noted: Mapping[str, Request], meter: Meter) -> Bill:
        """Return this bill with a *turn*, whose files have *noted* requests. Charges *meter*."""
        bill = evolve(self, unpriced=dict(self._unpriced))
        printed = {key: it.merged(noted.get(key)) for key, it in turn.requests.items()}
        requests = [
            it._replace(model=it.model or turn.model) for it in {**noted, **printed}.values()
        ]
        bill._add_turn(turn, requests, meter)  # noqa: SLF001 - its own copy
        return bill

    def _add_turn(self, turn: Transcript, requests: Sequence[Request], meter: Meter) -> None:
        seen = _total(requests)
        follows_a_stop = bool(turn.totals and meter.since.tokens)
        used = meter.charge(turn.own.at_least(seen), turn.totals, turn.summed)
        items = [it for it in requests if it.counts.tokens]
        items += _unseen(turn, items, used.less(seen))
        paid = [it for it in items if not it.is_free(turn.free_models)]
        self.zero_priced |= {
            it.model or ""
            for it in paid
            if 0 in (it.counts.cost_usd, (turn.totals or used).cost_usd)
        }
        if not paid and (items or turn.model in turn.free_models):
            used = used._replace(cost_usd=0)
        elif seen.cost_usd is not None:
            # The agent prices each request.
            priced = _total(it for it in paid if it.counts.cost_usd)
            used = used._replace(cost_usd=priced.cost_usd)
            self._known_usd += priced.cost_usd or 0
            paid = [it for it in paid if not it.counts.cost_usd]
        elif used.cost_usd:
            self.priced_tokens += meter.priced_tokens
            if meter.priced_tokens == used.tokens and not follows_a_stop:
                self._known_usd = self._known_usd + used.cost_usd
                paid = []
        self.used = self.used.plus(used)
        for request in paid:
            self._add_unpriced(request)
        self._add_pending(turn, requests)

    def _add_pending(self, turn: Transcript, requests: Sequence[Request]) -> None:
        """
        Count the requests that were answered, but whose usage has not been told.

        Each is estimated at the price of the one before it. Its tokens are only the input that it
        must have repeated, since a count is never lowered.
        """
        latest: dict[str, Request] = {}
        for request in requests:
            if not request.is_pending:
                latest[request.thread] = request
            elif (last := latest.get(request.thread)) is not None:
                cached = (last.counts.cached or 0) + last.written
                self.used = self.used.plus(Counts(0 if cached else last.counts.fresh, cached, 0))
                if not last.is_free(turn.free_models):
                    self._add_unpriced(last)

    def _add_unpriced(self, request: Request) -> None:
        fresh, cached, output = (round(count or 0) for count in request.counts[:3])
        model = (request.model or "")[:_MODEL_CHARACTERS_MAX]
        # The lengths of the prompts within a total are unknown.
        tariff = Tariff.of(model, fresh + cached if request.key else 0, is_fast=request.is_fast)
        is_full = tariff not in self._unpriced and len(self._unpriced) >= _TARIFFS_MAX
        if is_full or not model.isprintable():
            tariff = Tariff("")
        self._unpriced[tariff] = self._unpriced.get(tariff, Counter()) + Counter(
            input_tokens=fresh,
            cached_tokens=cached,
            output_tokens=output,
            cache_write_tokens=request.written,
            cache_write_1h_tokens=request.written_1h,
        )


def _total(requests: Iterable[Request]) -> Counts:
    return reduce(Counts.plus, (request.counts for request in requests), NOTHING)


def _unseen(turn: Transcript, seen: Sequence[Request], rest: Counts) -> Iterator[Request]:
    """Divide the *rest*, which only the totals have, by model. By default it is the first's."""
    first = seen[0] if seen else Request("", model=turn.model)
    gaps = [
        Request("", counts.less(_total(it for it in seen if it.model == model)), model)
        for model, counts in turn.by_model.items()
    ]
    # Totals and requests may have different names for a model.
    if _total(gaps).tokens != rest.tokens:
        gaps = [
            Request("", rest._replace(cost_usd=rest.cost_usd or None), first.model, first.alias)
        ]
    # Coding agents write most fresh input to the cache.
    return (
        it._replace(written=round(it.counts.fresh or 0), is_fast=first.is_fast)
        for it in gaps
        if it.counts.tokens
    )
