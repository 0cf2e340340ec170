"""
Reading and writing the project file.

Its values are flat, by the names of the table: `hosts` under `[sandbox]` is `sandbox.hosts`, and
that section itself is `sandbox = True`. The section `[env]` is one list of NAME=VALUE.
"""

from __future__ import annotations

import re
import tomllib
import unicodedata
from collections.abc import Iterator, Mapping
from contextlib import suppress
from difflib import get_close_matches
from typing import Any, Final

from attrs import frozen

from mesh.core.decoding import decode_text
from mesh.core.errors import UsageError
from mesh.worker.project.setting import Change, Kind, Setting, Value, as_git
from mesh.worker.project.table import SETTINGS

PATH: Final = ".mesh/project.toml"
#: A guess: twenty times the largest file that anyone would write.
FILE_BYTES_MAX: Final = 16 * 1024
#: The entries of one list. A delivery's `protect` must have room for the machine's own.
ENTRIES_MAX: Final = 48
_UNKNOWN_MAX: Final = 5
#: CI's servers set it, and only then do some runners refuse a focused test or a missing snapshot.
CI_VARIABLE: Final = "CI=true"
#: The line with which `mesh setup` set that variable up to 0.11.0.
_OLD_CI_LINE: Final = 'env.CI = "true"\n'

type Values = Mapping[str, Value]
type _Key = tuple[str, ...]
_KEYS: Final = {tuple(name.split(".")): setting for name, setting in SETTINGS.items()}
_SECTIONS: Final = {key[:length] for key in _KEYS for length in range(1, len(key))}
_ENV: Final = ("env",)
_NEVER: Final = {key for key, setting in _KEYS.items() if setting.change is Change.NEVER}
_TYPES: Final = {
    Kind.FLAG: (bool,),
    Kind.INTEGER: (int,),
    Kind.NUMBER: (int, float),
    Kind.TEXT: (str,),
}


class InvalidFile(UsageError):
    """The project file has a mistake. The message gives its line."""


@frozen
class ProjectFile:
    """The *values* of a file, and an error for its first few keys that this version lacks."""

    values: Values
    unknown: tuple[InvalidFile, ...] = ()


def parse(data: bytes | str, origin: str = PATH) -> Values:
    """Return the values of a file, which errors call *origin*. Raises InvalidFile."""
    found = parse_leniently(data, origin)
    if found.unknown:
        raise found.unknown[0]
    return found.values


def parse_leniently(data: bytes | str, origin: str = PATH) -> ProjectFile:
    """Like `parse`, but pass over unknown keys, which a later version may have written."""
    text = decode(data.encode(errors="replace") if isinstance(data, str) else data, origin)
    text = migrated(text)
    document = _load(text, origin)
    values: dict[str, Value] = {}
    unknown: list[InvalidFile] = []
    for key, raw in _entries(document):
        is_variable = key[:-1] == _ENV
        if key not in _KEYS and key not in _SECTIONS and not is_variable:
            if len(unknown) < _UNKNOWN_MAX:
                place = f"{origin}, line {_line(text, key)}"
                message = f"{place}: {'.'.join(key)!r:.60} is not a setting"
                unknown.append(InvalidFile(message, hint=_nearest(key)))
            continue
        try:
            if is_variable:
                values["env"] = (*as_git(values.get("env", ())), _variable(key[-1], raw))
            else:
                values[".".join(key)] = _value(key, raw)
        except UsageError as error:
            raise InvalidFile(
                f"{origin}, line {_line(text, key)}: {'.'.join(key)}: {error.message}",
                hint=error.hint or "correct that line",
            ) from None
    return ProjectFile(values, tuple(unknown))


def migrated(text: str) -> str:
    """Move the old line for `CI` into `[env]`. TOML forbids that line beside such a section."""
    top = re.split(r"(?m)^[ \t]*\[", text, maxsplit=1)[0]
    rest, count = re.subn(rf"(?m)^{re.escape(_OLD_CI_LINE)}", "\n", top)
    if not count:
        return text
    import tomlkit  # noqa: PLC0415 - slow to import

    text = rest + text[len(top) :]
    with suppress(tomlkit.exceptions.TOMLKitError):  # `_load` reports it.
        document = tomlkit.parse(text)
        if isinstance(variables := document.setdefault("env", {}), dict):
            variables.setdefault("CI", "true")
        return tomlkit.dumps(document)
    return text


def render(values: Values) -> str:
    """Return a file with *values*, in the order of the table."""
    import tomlkit  # noqa: PLC0415 - slow to import

    assert values.keys() <= SETTINGS.keys()
    document: dict[str, Any] = {}
    for name in sorted(filter(values.__contains__, SETTINGS), key=_section_rank):
        *sections, key = name.split(".")
        if name == "env":
            document[name] = dict(entry.partition("=")[::2] for entry in as_git(values[name]))
        elif name != "sandbox":
            table = document
            for section in sections:
                table = table.setdefault(section, {})
            table[key] = values[name]
        elif values[name]:
            document.setdefault(name, {})
    return tomlkit.dumps(document)


def _section_rank(name: str) -> tuple[bool, bool]:
    """Put `[sandbox]` first, since people and scripts add top-level keys just above it."""
    return name.startswith("models"), name == "env"


def literal(value: Value) -> str:
    """Return *value* as the file spells it, on one line."""
    import tomlkit  # noqa: PLC0415 - slow to import

    return tomlkit.item(value).as_string()


def decode(data: bytes, origin: str) -> str:
    if len(data) > FILE_BYTES_MAX:
        raise InvalidFile(
            f"{origin} is larger than {FILE_BYTES_MAX // 1024} KiB",
            hint="move long commands into scripts",
        )
    try:
        return re.sub(r"\r\n?", "\n", decode_text(data, origin))
    except UsageError as error:
        raise InvalidFile(error.message, hint=error.hint) from None


def _load(text: str, origin: str) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        found = re.fullmatch(r"(.*) \(at (?:line (\d+),|end of).*\)", str(error), re.DOTALL)
        line = found[2] if found and found[2] else text.rstrip("\n").count("\n") + 1
        reason = found[1] if found and found[1].isprintable() else "a value cannot be read"
        if character := _invisible(text.split("\n")[int(line) - 1]):
            reason = f"it has the invisible character {character}"
        raise InvalidFile(
            f"{origin}, line {line}: this is not TOML: {reason:.100}",
            hint='write each key once, as in check = "make test", stack = true or keep = ["a"]',
        ) from None


def _entries(table: Mapping[str, Any], section: _Key = ()) -> Iterator[tuple[_Key, Any]]:
    for word, raw in table.items():
        key = (*section, word)
        if key in {*_SECTIONS, _ENV} and isinstance(raw, dict):
            if key in _KEYS and key != _ENV:
                yield key, True
            yield from _entries(raw, key)
        else:
            yield key, raw


def _variable(name: str, raw: object) -> str:
    if name in SETTINGS:
        raise UsageError("it is a setting, not a variable", hint="move it above the first section")
    if not isinstance(raw, str | int) or "=" in name:
        raise UsageError(f"it must be {Kind.TEXT.value}", hint='write it as NAME = "VALUE"')
    return _text(SETTINGS["env"], f"{name}={as_git(raw)[0]}")


def _value(key: _Key, raw: object) -> Value:
    if key == _ENV:
        raise UsageError(
            "it must be a section",
            hint='write NAME = "VALUE" under [env]; or did you mean env, under [sandbox]?',
        )
    if (setting := _KEYS.get(key)) is None:
        raise UsageError("it must be a section", hint=f"write [{'.'.join(key)}] above its keys")
    if key in _NEVER or (setting.name == "sandbox" and raw is False):
        value = "false" if raw is False else "VALUE"
        raise UsageError(
            "each machine decides this for itself",
            hint=f"remove the line, and run there: git config {setting.git_key} {value}",
        )
    if setting.is_list:
        entries = [raw] if isinstance(raw, str) else raw
        if not isinstance(entries, list) or not all(isinstance(e, str) for e in entries):
            raise UsageError(f"it must be {setting.kind.value}", hint='write it as ["a", "b"]')
        if len(entries) > ENTRIES_MAX:
            raise UsageError(f"it has more than {ENTRIES_MAX} entries", hint="use patterns")
        return tuple(_text(setting, entry) for entry in entries)
    if not isinstance(raw, bool | int | float | str) or type(raw) not in _TYPES[setting.kind]:
        raise UsageError(f"it must be {setting.kind.value}", hint=_meant(setting, raw))
    return setting.within_limits(_text(setting, raw) if isinstance(raw, str) else raw)


def _text(setting: Setting, text: str) -> str:
    if not text.strip():
        raise UsageError("a text is empty", hint="fill it in, or remove it")
    # What a person accepts must be what the terminal has shown.
    if character := _invisible(text):
        raise UsageError(f"it has the invisible character {character}", hint="type it again")
    if setting.validate is not None:
        setting.validate(text)
    return text


def _invisible(text: str) -> str | None:
    """Name the first character of *text* that a terminal hides, or shows as a plain space."""
    kinds = {"Cc", "Cf", "Zl", "Zp", "Zs"}
    hidden = (c for c in text if c not in " \n\t" and unicodedata.category(c) in kinds)
    return next((f"U+{ord(character):04X}" for character in hidden), None)


def _meant(setting: Setting, raw: object) -> str:
    """Return a hint with the valid value that is nearest to *raw*, if there is one."""
    if isinstance(raw, list) and setting.metavar == "COMMAND":
        return 'join the commands in one text: "first && second"'
    with suppress(UsageError, ValueError):
        if isinstance(raw, str | int | float):
            value = setting.from_git([str(raw)])
            return f"did you mean {setting.name.rpartition('.')[2]} = {literal(value)}?"
    return ""


def _nearest(key: _Key) -> str:
    def plain(word: str) -> str:
        return re.sub(r"[^a-z]", "", word.lower())

    # A key's neighbours come last, and so win. People also write the git key or the option.
    spellings: dict[str, _Key] = {}
    for other in sorted([*_KEYS, *sorted(_SECTIONS)], key=lambda other: other[:-1] == key[:-1]):
        setting = _KEYS.get(other)
        aliases = (setting.git, setting.flag) if setting else ()
        spellings |= {plain(word): other for word in (*aliases, other[-1]) if word}
    for word in (key[-1].rpartition(".")[2][:60], key[-1][:60]):
        for match in get_close_matches(plain(word), spellings, n=1, cutoff=0.7):
            *section, name = near = spellings[match]
            if near in _NEVER:
                return f"each machine sets this itself: git config {_KEYS[near].git_key} VALUE"
            place = f"under [{'.'.join(section)}]" if section else "above the first section"
            return f"did you mean {name}{'' if near[:-1] == key[:-1] else f', {place}'}?"
    known = [
        other[-1]
        for other in (*_KEYS, *sorted(_SECTIONS - _KEYS.keys()))
        if other[:-1] == key[:-1] and other not in _NEVER
    ]
    (nearest,) = get_close_matches(key[-1][:60], known, n=1, cutoff=0)
    return f"the nearest is {nearest}; if a later version has this key, upgrade mesh"


def _line(text: str, key: _Key) -> int:
    """Return where *key* starts: after the longest valid beginning of *text* that lacks it."""
    lines = text.split("\n")
    start = None
    for number, line in enumerate(lines, 1):
        if not line.strip() or (start is None and line.lstrip().startswith("#")):
            continue
        start = start or number
        with suppress(tomllib.TOMLDecodeError):
            found: Any = tomllib.loads("\n".join(lines[:number]))
            for word in key:
                found = found.get(word) if isinstance(found, dict) else None
            if found is not None:
                return start
            start = None
    return len(lines)
