"""
Gives its number to a step that a side branch calls, where timing decides the order of the calls.

Such a *loose* call takes the number that an earlier run has stored with its arguments, or else the
lowest free one. So it is stored like any other step. The arguments are not its identity, or a time
among them would pay twice: a call without a stored number may be a stored one whose arguments have
changed, so it begins only once all stored calls of its name have come.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Final

from mesh.api.sdk.replay.line import Line
from mesh.api.sdk.replay.scopes import NAME_CHARACTERS_MAX, Scope
from mesh.core.step_keys import call_key_of

_NUMBER: Final = re.compile(r" \((\d{1,9})\)$")


class Matching:
    """The loose calls of one run. *called* has the keys that the run's calls have taken."""

    def __init__(self, line: Line, called: set[str]) -> None:
        self._line = line
        self._called = called
        self._names = {call_key_of(key): name for key, name in line.names().items()}
        errors = {key: note["arguments"] for key, note in line.errors.items()}
        self._by_arguments: defaultdict[str, list[str]] = defaultdict(list)
        for key, digest in {**errors, **line.begun, **line.arguments}.items():
            self._by_arguments[digest].append(key)
        #: The keys that no other call may take. An error that is not kept binds nothing.
        self._bound = {*line.results, *line.begun, *filter(line.kept_error, errors)}
        self._stored_numbers = _numbers_in(list(self._names.values()))
        #: By the key of a name's first call: the stored calls that may not have come yet, and the
        #: lowest number that may be free.
        self._awaited: dict[str, list[str]] = {}
        self._lowest: dict[str, int] = {}

    def take_number(self, call: Scope) -> bool:
        """Give *call* its key, and return whether an earlier run has stored anything for it."""
        call.lacks_number = False
        for key in self._by_arguments.get(call.arguments, ()):
            if key not in self._called and self._line.may_be_for(key, call):
                call.key = key
                call.name = self._names.get(key, call.name)
                self._called.add(key)
                return True
        first = call.key_at(1)
        number = self._lowest.get(first, 1)
        while (key := call.key_at(number)) in self._called or key in self._bound:
            number += 1
        self._lowest[first] = number + 1
        call.renumber(number)
        self._called.add(call.key)
        return False

    def unreached(self, call: Scope) -> str | None:
        """Return the name of a stored call with the name of *call*, if one has yet to come."""
        first = call.key_at(1)
        if first not in self._awaited:
            keys = map(call.key_at, self._stored_numbers)
            self._awaited[first] = [key for key in keys if key in self._bound]
        awaited = self._awaited[first]
        while awaited and awaited[-1] in self._called:
            awaited.pop()
        return self._names.get(awaited[-1], call.given_name) if awaited else None


def _numbers_in(names: list[str]) -> list[int]:
    """Return the numbers that the calls with these stored names may have, the highest first."""
    numbers = {1, *(int(found[1]) for found in map(_NUMBER.search, names) if found)}
    # A name that was cut short has lost its number.
    if any(len(name) >= NAME_CHARACTERS_MAX for name in names):
        numbers.update(range(1, len(names) + 1))
    return sorted(numbers, reverse=True)
