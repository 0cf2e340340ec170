"""Click commands generated from operation specs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import click

from cli.app import App
from cli.client.invoke import arguments_of, execute
from cli.parsing.options import command, global_options
from cli.parsing.parameter_types import PercentType, SecondsType, read_text
from mesh.operations.spec import Argument, Operation
from mesh.operations.specs import GROUPS, OPERATIONS

Run = Callable[[App, Operation, dict[str, Any]], int]


class _Option(click.Option):
    """A click option whose help lists its names in declared order, instead of shortest first."""

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        record = super().get_help_record(ctx)
        sorted_names = click.formatting.join_options(self.opts)[0]
        return record and (record[0].replace(sorted_names, ", ".join(self.opts), 1), record[1])


def command_of(
    operation: Operation, run: Run = execute, extra: Sequence[click.Option] = ()
) -> click.Command:
    """
    Build the click command for *operation*; *run* executes it, by default on the node.

    The *extra* options are not the operation's, so *run* must remove them from the arguments.
    """

    def call(app: App, **parsed: Any) -> int:
        for argument in operation.arguments:
            if (file := parsed.get(key := f"{argument.name}_file")) is not None:
                parsed[key] = read_text(file, characters_max=argument.bytes_max)
        own = {str(option.name): parsed.pop(str(option.name)) for option in extra}
        return run(app, operation, arguments_of(operation, parsed) | own)

    return command(
        operation.words[-1],
        params=[
            parameter
            for argument in operation.arguments
            if argument.is_cli_argument
            for parameter in _parameters(argument)
        ]
        + list(extra),
        help=f"{operation.help}\n\n{operation.text}",
        short_help=operation.help,
    )(call)


def group_of(word: str, run_of: Callable[[Operation], Run]) -> click.Group:
    """
    Build the click group named *word*, such as `mesh file`, with its subcommands.

    *run_of* returns the function that executes each one.
    """
    operations = [
        operation
        for operation in OPERATIONS.values()
        if operation.is_command and operation.words[0] == word
    ]
    commands = {
        operation.words[1]: command_of(operation, run_of(operation)) for operation in operations
    }
    group = click.Group(word, commands, help=GROUPS[word])
    decorated: click.Group = global_options(group)
    return decorated


def handwritten(name: str, *extra: click.Option) -> Callable[[Run], click.Command]:
    """
    Return a decorator that makes a function the click command of the operation *name*.

    The help and the options, apart from *extra*, come from the operation's specification.
    """
    return lambda run: command_of(OPERATIONS[name], run, extra)


def _parameters(argument: Argument) -> Iterator[click.Parameter]:
    if argument.place:
        metavar = f"{argument.place}…" if argument.is_multiple else argument.place
        yield click.Argument(
            [argument.name],
            type=_type_of(argument),
            required=argument.required,
            metavar=metavar if argument.required else f"[{metavar}]",
            nargs=-1 if argument.takes_all else 1,
        )
    elif argument.default is True:
        (option,) = argument.options
        yield _Option(
            [f"{option}/--no-{option[2:]}", argument.name], default=None, help=argument.help
        )
    else:
        yield _Option(
            [*argument.options, argument.name],
            type=_type_of(argument),
            required=argument.required,
            # None rather than False, with which click takes a value starting with a dash for an
            # option.
            is_flag=argument.type == "flag" or None,
            multiple=argument.is_repeatable,
            metavar=argument.value or None,
            help=help_of(argument),
        )
    if argument.file:
        yield click.Option(
            ["--file", f"{argument.name}_file"],
            type=click.File("r"),
            metavar="PATH",
            help=f"Read the {argument.file} from a file, or - for standard input.",
        )


def help_of(argument: Argument) -> str:
    """Return an option's help, with its default."""
    hides_default = argument.default in (None, (), False, "") or argument.name == "limit"
    return argument.help if hides_default else f"{argument.help} Default: {argument.default}."


def _type_of(argument: Argument) -> click.ParamType[Any] | None:
    if argument.place == "PERCENT":
        return PercentType(0, 100)
    if argument.type == "int":
        low, high = argument.least, argument.most
        return click.IntRange(
            None if low is None else int(low), None if high is None else int(high)
        )
    if argument.type == "number":
        return SecondsType(
            argument.least or 0.0, "dollars" if argument.value == "USD" else "seconds"
        )
    return click.Choice(argument.choices) if argument.choices else None
