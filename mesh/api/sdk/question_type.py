"""
The declared type of a listed question, which at run time is a plain dictionary.

Programs pass a question where they have declared `dict[str, Any]`, or a `TypedDict` of their own,
and rely on its text being a `str`. Neither of those two types allows all of that. A class that is
derived from `Any` does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, overload


class ListedQuestion(Any):  # type: ignore[misc]
    """A `documents.Question` as programs see it. A key that is not named here has any type."""

    if TYPE_CHECKING:

        @overload
        def __getitem__(self, key: Literal["id", "text", "by", "at", "deadline"]) -> str: ...
        @overload
        def __getitem__(
            self, key: Literal["confirmation", "repeat", "approver", "moved"]
        ) -> bool: ...
        @overload
        def __getitem__(self, key: Literal["approvers"]) -> list[str]: ...
        @overload
        def __getitem__(self, key: Literal["task"]) -> dict[str, Any]: ...
        @overload
        def __getitem__(self, key: str) -> Any: ...
        def __getitem__(self, key: str) -> Any: ...


#: Lists are invariant, so without `Any` a type checker would refuse this list where a program
#: expects a `list[dict[str, Any]]`.
type Questions = list[ListedQuestion | Any]
