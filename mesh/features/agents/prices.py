"""Estimates of cost, from the price table that comes with `genai-prices`. Nothing is fetched."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Final

import trio

from mesh.features.agents.usage import MICROS_PER_USD, Reported

#: US dollars for a million fresh, cached and output tokens of a model that the table lacks. A guess
#: at the price of a leading model, since a limit must also hold for one that has just come out.
UNKNOWN_RATES: Final = (6.25, 0.5, 30.0)
#: A run's totals would select the rates for very long prompts, so a short one is priced.
_SAMPLE: Final = 1_000
_MODELS_MAX: Final = 256


@lru_cache(_MODELS_MAX)
def rates_of(model: str) -> tuple[float, float, float]:
    """Return a model's prices, as in `UNKNOWN_RATES`. The first call takes about a second."""
    from genai_prices import Usage, calc_price  # noqa: PLC0415 - it loads pydantic

    def rate(usage: Usage) -> float:
        price = calc_price(usage, model_ref=model.rpartition("/")[2].partition("[")[0])
        return float(price.total_price * MICROS_PER_USD / _SAMPLE)

    with suppress(LookupError, ValueError):
        # Coding agents write most fresh input to the cache, for which some providers charge more.
        written = rate(Usage(input_tokens=_SAMPLE, cache_write_tokens=_SAMPLE))
        return (
            max(written, rate(Usage(input_tokens=_SAMPLE))),
            rate(Usage(input_tokens=_SAMPLE, cache_read_tokens=_SAMPLE)),
            rate(Usage(output_tokens=_SAMPLE)),
        )
    return UNKNOWN_RATES


async def estimate_micros(usage: Reported, priced_tokens: int | None) -> int | None:
    """
    Return an estimate of a run's whole cost; None if its own figure is complete.

    *priced_tokens* is the number of tokens that its own figure is for, if that differs.
    """
    if not usage.tokens:
        return None
    if usage.cost_micros is not None:
        return usage.cost_micros * usage.tokens // priced_tokens if priced_tokens else None
    rates = await trio.to_thread.run_sync(rates_of, usage.model) if usage.model else UNKNOWN_RATES
    counts = usage.input_tokens, usage.cached_tokens, usage.output_tokens
    return round(sum(rate * (count or 0) for rate, count in zip(rates, counts, strict=True)))
