"""The declared type of a step's result, from `returns=` or the annotation of a `@mesh.step`."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from mesh.api.sdk.typed.converter import Converter


def converter_of(returns: Any) -> Converter | None:
    """
    Return the converter for the `returns` of a step, which may be one already.

    Raises UsageError if no result could be read as that type.
    """
    if returns is None:
        return None
    try:
        hash(returns)
    except TypeError:  # `Annotated` may have any metadata.
        return _new_converter(returns)
    return _cached_converter(returns)


def _new_converter(returns: Any) -> Converter:
    from mesh.api.sdk.typed.converter import Converter, Role  # noqa: PLC0415 - slow to import

    if isinstance(returns, Converter):
        return returns
    converter = Converter(returns, Role.CONVERSION)
    converter.check("a step's result")
    return converter


_cached_converter: Final = lru_cache(maxsize=256)(_new_converter)


def result_name(step: str) -> str:
    return f"the result of step {step!r}"
