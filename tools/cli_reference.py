"""
The part of docs/cli.md that follows from the table of operations.

`python -m tools.cli_reference` writes it; a test holds the page to it.
"""

from __future__ import annotations

from pathlib import Path

from mesh.operations.spec import Argument, Family, Operation
from mesh.operations.specs import FAMILIES

PAGE = Path(__file__).parent.parent / "docs" / "cli.md"


def usage(operation: Operation) -> str:
    """The command with all that it takes."""
    words = ["mesh", *operation.words]
    for argument in operation.arguments:
        if argument.is_typed:
            words.append(_typed(argument))
            words += ["[--file PATH]"] if argument.file else []
    return " ".join(words)


def _typed(argument: Argument) -> str:
    if argument.place:
        word = argument.place
    else:
        word = argument.options[0]
        if argument.type != "flag":
            short = "N" if argument.type == "int" else argument.name.upper()
            word += f" {argument.value or short}"
    repeats = "…" if argument.is_several or argument.type in {"texts", "pairs"} else ""
    return f"{word}{repeats}" if argument.required else f"[{word}]{repeats}"


def block(family: Family) -> str:
    """A table of the commands of one family."""
    rows = []
    for operation in family.operations:
        if operation.is_command:
            needs = f" Needs {operation.needs}." if operation.needs else ""
            text = " ".join([operation.help, *operation.text.split()])
            refused = "; ".join(f"{code} {when}" for code, when in operation.errors)
            rows.append(
                f"| `{usage(operation)}` | {text}{needs} | {operation.answer} | {refused} |"
            )
    return "\n".join(
        ["| command | what | data | refused: exit code, when |", "| --- | --- | --- | --- |", *rows]
    )


def with_reference(page: str) -> str:
    """*page* with the table of each family between its marks."""
    for family in FAMILIES:
        if any(operation.is_command for operation in family.operations):
            begin, end = (f"<!-- {family.name}: {word} -->" for word in ("begin", "end"))
            assert begin in page and end in page, f"docs/cli.md needs the lines {begin} and {end}"
            before, _, rest = page.partition(begin)
            page = f"{before}{begin}\n{block(family)}\n{end}{rest.partition(end)[2]}"
    return page


if __name__ == "__main__":
    PAGE.write_text(with_reference(PAGE.read_text()))
