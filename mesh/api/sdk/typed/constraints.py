"""
Constraints in `Annotated`, as in `PositiveInt`. Pydantic checks them, also outside its models.

They are checked apart from reading, so that a stored result stays readable under a new constraint.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import TYPE_CHECKING, Annotated, Any, Final

if TYPE_CHECKING:
    from pydantic import TypeAdapter

#: The classes of metadata that only says how Pydantic is to read JSON, which shapes do here.
_ABOUT_READING: Final = frozenset(
    {"Discriminator", "EncodedBytes", "EncodedStr", "FailFast", "Json", "Strict", "Tag"}
)


def constraints_in(metadata: Iterable[object]) -> list[object]:
    """Return the parts of an annotation's *metadata* that restrict its values."""
    found: list[object] = []
    for part in metadata:
        packages = {cls.__module__.partition(".")[0] for cls in type(part).__mro__}
        if "pydantic" in packages and hasattr(part, "metadata"):  # A `Field`.
            found += constraints_in(part.metadata)
        elif "annotated_types" in packages or hasattr(part, "__get_pydantic_core_schema__"):
            is_about_reading = type(part).__name__ in _ABOUT_READING or hasattr(part, "union_mode")
            found += [] if is_about_reading else [part]
    return found


class Constraints:
    """The constraints on the values of *base*, which is a class without members, or else `Any`."""

    def __init__(self, base: Any, parts: Iterable[object]) -> None:
        self._base = base
        self.parts = tuple(parts)

    def validated(self, value: object) -> object:
        """Return what Pydantic makes of *value*, or raise its error."""
        return self._adapter.validate_python(value)

    @cached_property
    def _adapter(self) -> TypeAdapter[Any]:
        from pydantic import TypeAdapter  # noqa: PLC0415 - slow to import

        kind: Any = Annotated[self._base, *self.parts]
        return TypeAdapter(kind, config={"arbitrary_types_allowed": True})
