"""
The cost that a response states. It is the provider's bill, with tools, fees and margins.

| Provider | Its usage has |
| --- | --- |
| OpenRouter | `cost`. With `is_byok`, that is only a fee, and the model's host bills the rest |
| xAI | `cost_in_usd_ticks` |
| Perplexity | `cost.total_cost` |
"""

from __future__ import annotations

import math
from decimal import Decimal
from typing import Any, Final

from mesh.api.sdk.usage.response_fields import details_of, member, text_of, usage_of

_TICKS_PER_USD: Final = 10**10
#: Other gateways may state a bare `cost` in a unit of their own, such as credits. So such a figure
#: is not taken for dollars if it exceeds this much for the request and for each token. Both are
#: guesses, above the price of the dearest models.
_REQUEST_USD_MAX: Final = 10.0
_TOKEN_USD_MAX: Final = 0.001
#: Where an integration puts a cost that its framework has read, among a response's details.
REPORTED_COST: Final = "reported_cost"
#: The members of a usage that say something about its cost.
COST_NAMES: Final = ("cost", "cost_details", "cost_in_usd_ticks", "is_byok")


def reported_usd(response: Any, tokens: float) -> float | None:
    """Return what *response* states as its cost, given how many *tokens* it has used."""
    usage = usage_of(response)
    details = details_of(response)
    if (read := _amount(member(details, REPORTED_COST))) is not None:
        return read
    places = [member(details, "token_usage", "usage"), details]
    if member(usage, "cache_read_tokens") is None:
        places.append(response if usage is None else usage)
    elif text_of(response, "provider_name") == "openrouter":
        return _amount(member(usage, "cost"))
    else:
        # For other providers, PydanticAI's `usage.cost` may be its own estimate.
        places.append(member(usage, "details"))
    stated = (_stated_in(place, tokens) for place in places)
    return next((usd for usd in stated if usd is not None), None)


def _stated_in(usage: Any, tokens: float) -> float | None:
    if ticks := _amount(member(usage, "cost_in_usd_ticks")):
        return ticks / _TICKS_PER_USD
    cost = member(usage, "cost")
    usd = _amount(member(cost, "total_cost") or cost)
    is_byok = member(usage, "is_byok")
    upstream = _amount(member(member(usage, "cost_details"), "upstream_inference_cost"))
    # `ChatOpenRouter` drops the flag. A cost below the host's own can only be a fee.
    if is_byok is None and usd is not None and upstream is not None and upstream > usd:
        is_byok = True
    if usd is not None and is_byok:
        return None if upstream is None else usd + upstream
    is_bare = is_byok is None and _amount(cost) is not None
    if usd is not None and is_bare and usd > _REQUEST_USD_MAX + tokens * _TOKEN_USD_MAX:
        return None
    # OpenRouter has free models. Other hosts state 0 if they do not know the price.
    return usd if usd or is_byok is False else None


def _amount(value: object) -> float | None:
    if isinstance(value, bool) or not isinstance(value, int | float | Decimal):
        return None
    return float(value) if math.isfinite(value) and value >= 0 else None
