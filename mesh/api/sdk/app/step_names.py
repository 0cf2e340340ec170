"""The names that `mesh.step` makes from its template and the arguments of a call."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from string import Formatter
from types import NoneType
from typing import Any, Final
from uuid import UUID

from mesh.api.sdk.errors import Fail
from mesh.api.sdk.signatures import signature_of
from mesh.api.sdk.steps.step_bodies import OnceName
from mesh.core.errors import Mistake, UsageError

#: What the name of a `once` step may use, since its text follows from its value alone.
_STABLE: Final = (str, int, float, Decimal, UUID, date, Enum, PurePath, NoneType)
#: A placeholder with an attribute or an index, as in `{order.id}`.
_PART_OF_OBJECT: Final = re.compile(r"\{(\w+)[.\[][^{}]*\}")


class Namer:
    """Names the calls of one function. Raises UsageError for an invalid template."""

    def __init__(self, function: Callable[..., Any], name: str | None, *, is_once: bool) -> None:
        self._function = function.__name__
        self._signature = signature_of(function)
        self._template = name or function.__name__
        self._is_once = is_once
        try:
            parts = list(Formatter().parse(self._template))
        except ValueError as error:
            raise UsageError(f"invalid name: {name!r:.60}", hint=str(error)) from None
        self._fields = [field for _, field, _, _ in parts if field is not None]
        for field in self._fields:
            if re.split(r"[.\[]", field)[0] not in self._signature.parameters:
                raise UsageError(
                    f"the name {name!r:.60} uses {field!r}, which {self._function} does not take",
                    hint=f"use one of its parameters: {', '.join(self._signature.parameters)}",
                )

    def name_of(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> str:
        """Raises Mistake if a `once` call could have another name in a later run."""
        if not self._fields:
            if self._is_once:
                raise self._lack_of_item()
            return self._template.format()
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        if self._is_once:
            return self._once_name(bound.arguments)
        return self._template.format_map(bound.arguments)

    def _lack_of_item(self) -> Fail:
        function = self._function
        example = next((it for it in self._signature.parameters if it != "self"), "item")
        return Fail(
            f"step {function} runs at most once for each name, so its name must say what it acts "
            f'on; declare name="{function} {{{example}}}", or write: '
            f'task.step("name", {function}, …)'
        )

    def _once_name(self, arguments: Mapping[str, Any]) -> OnceName:
        for field in self._fields:
            value, _ = Formatter().get_field(field, (), arguments)
            if not _is_stable(value):
                raise Mistake(
                    f"step {self._function} runs at most once for each name, but {{{field}}} is a "
                    f"{type(value).__name__}, whose text may differ between runs",
                    hint=f"use a text or a number of it, as in {{{field}.id}}, and keep the rest "
                    "of the name",
                )
        name = OnceName(self._template.format_map(arguments))
        with_whole_objects = _PART_OF_OBJECT.sub(r"{\1}", self._template)
        if with_whole_objects != self._template:
            with suppress(Exception):  # An object's `__str__` may raise anything.
                name.former = with_whole_objects.format_map(arguments)
        return name


def _is_stable(value: object) -> bool:
    return all(map(_is_stable, value)) if type(value) is tuple else isinstance(value, _STABLE)
