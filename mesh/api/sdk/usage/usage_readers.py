"""The readers of genai-prices, which turn a provider's usage into the units of its price table."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from genai_prices.types import UsageExtractor

#: The formats that many hosts share, as (key, provider, API flavor). They are tried in order, and a
#: format applies if the usage has its key.
_FORMATS: Final = (
    ("promptTokenCount", "google", "default"),
    ("inputTokens", "aws", "default"),
    ("completion_tokens", "openai", "chat"),
    ("prompt_tokens", "openai", "embeddings"),
    ("input_tokens_details", "openai", "responses"),
    ("input_tokens", "anthropic", "default"),
)
#: The flavors of a host's own readers that can be a variant of those formats.
_FLAVORS: Final = frozenset({"default", "chat", "responses"})


class Reading(NamedTuple):
    """The units in a usage, and the names of the fields that only its host's own reader knows."""

    units: dict[str, Any]
    hosts_names: frozenset[str] = frozenset()


def read_usage(usage: dict[str, Any], model: str, provider: str) -> Reading | None:
    """Read the plain *usage* of a request to *model*; return None if its format is unknown."""
    for key, maker, flavor in _FORMATS:
        if key not in usage:
            continue
        reader = _shared_reader(maker, flavor)
        if (units := _units(reader, usage)) is None:
            continue
        further = usage.keys() - _names(reader)
        for own in _hosts_readers(model, provider):
            names = _names(own)
            if key in names and further & names and (all_units := _units(own, usage)):
                return Reading(units | all_units, names)
        return Reading(units)
    return None


@cache
def shared_names() -> frozenset[str]:
    """Return the names of the fields that are read at every host."""
    readers = (_shared_reader(maker, flavor) for _, maker, flavor in _FORMATS)
    return frozenset(name for reader in readers for name in _names(reader))


def _shared_reader(provider: str, flavor: str) -> UsageExtractor:
    return next(it for it in _readers(None, provider) if it.api_flavor == flavor)


def _hosts_readers(model: str, provider: str) -> list[UsageExtractor]:
    host = provider or model.rpartition("/")[0].partition("/")[0]
    with suppress(LookupError):
        return [it for it in _readers(model, host or None) if it.api_flavor in _FLAVORS]
    return []


def _readers(model: str | None, provider: str | None) -> list[UsageExtractor]:
    from genai_prices.data_snapshot import get_snapshot  # noqa: PLC0415 - it loads pydantic

    return get_snapshot().find_provider(model, provider, None).extractors or []


def _names(reader: UsageExtractor) -> frozenset[str]:
    paths = ([it.path] if isinstance(it.path, str) else it.path for it in reader.mappings)
    return frozenset(name for path in paths for name in path if isinstance(name, str))


def _units(reader: UsageExtractor, usage: dict[str, Any]) -> dict[str, Any] | None:
    with suppress(ValueError):
        return vars(reader.extract({"usage": usage, "usageMetadata": usage})[1])
    return None
