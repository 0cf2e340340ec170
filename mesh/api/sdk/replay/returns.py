"""The declared type of a step's result, from `returns=` or the annotation of a `@mesh.step`."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from mesh.api.sdk.typed.converter import Converter


def converter_of(returns: Any) -> Converter | None:
    """
    Return the converter for the `returns` of a step, which may be one already.

    Raises UsageError if no result could be read as that type.
    """
    return None if returns is None else _converter_of(returns)


@lru_cache(maxsize=256)
def _converter_of(returns: Any) -> Converter:
    from mesh.api.sdk.typed.converter import Converter, Role  # noqa: PLC0415 - slow to import

    if isinstance(returns, Converter):
        return returns
    converter = Converter(returns, Role.CONVERSION)
    converter.check("a step's result")
    return converter


def result_name(step: str) -> str:
    return f"the result of step {step!r}"
