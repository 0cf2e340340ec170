"""Splitting a shell script that is only a list of simple commands."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from mesh.worker.setup.omissions import quoted

_TOKEN: Final = re.compile(
    r"""
      (?P<space> [ \t\r]+ | \\\n | \#[^\n]* )
    | (?P<end> && | [\n;()] )
    | (?P<word> (?: '[^']*' | "(?:[^"\\]|\\.)*+" | \\[^\n] | \$(?!\() | [^\s'"\\|&;<>()`$] )++ )
    | (?P<other> \|\| | \$\( | << | >> | . )
    """,
    re.VERBOSE | re.DOTALL,
)


class NotAList(Exception):
    """The message says what else the script has."""


class Command(NamedTuple):
    """The *text* of a simple command, with its quotes, and the *folder* in which it runs."""

    text: str
    folder: str


def split(script: str, folder: str = "") -> list[Command]:
    """
    Return the commands of a *script* that starts in *folder*, except `cd`. Raises NotAList.

    A keyword such as `if` is returned as if it were a program.
    """
    commands: list[Command] = []
    folders = [folder]
    for words, end in _simple_commands(script):
        if len(words) == 2 and words[0] == "cd":
            folders[-1] = posixpath.join(folders[-1], words[1].strip("'\""))
        elif words:
            normal = posixpath.normpath(folders[-1])
            commands.append(Command(" ".join(words), "" if normal == "." else normal))
        if end == "(" and not words:
            folders.append(folders[-1])
        elif end == ")" and len(folders) > 1:
            folders.pop()
        elif end in "()":
            raise _unknown(end)
    if len(folders) > 1:
        raise _unknown("(")
    return commands


def has_command(script: str, command: str) -> bool:
    """Whether *command* stands in *script* as a line, or between `&&`."""
    return f" && {command} && " in f" && {script} && ".replace("\n", " && ")


def _simple_commands(script: str) -> Iterator[tuple[list[str], str]]:
    """Yield the words of each command, and the token that ends it."""
    words: list[str] = []
    for token in _TOKEN.finditer(script):
        if token.lastgroup == "other":
            raise _unknown(token[0])
        if token.lastgroup == "word":
            words.append(token[0])
        elif token.lastgroup == "end":
            yield words, token[0]
            words = []
    yield words, "\n"


def _unknown(token: str) -> NotAList:
    return NotAList(f"it uses the shell's {quoted(token)}")
