"""
What one row of the table of operations says.

From a row follow its command with options and help, its place on the node's socket, and its part
of docs/reference/cli.md. Whatever asks for an operation reads this table, so it loads nothing of
the mesh: a handler is a name here, and is imported when it is called.
"""

# Annotations are values here: as texts each would be compiled at every start of a command.
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, TypeAlias

from mesh.core.limits import TEXT_BYTES_MAX

if TYPE_CHECKING:
    from mesh.operations.context import Context

ArgumentType: TypeAlias = Literal["text", "int", "number", "flag", "texts", "pairs"]
Handler: TypeAlias = "Callable[[Context, Any], Awaitable[object]]"


class Argument(NamedTuple):
    """
    One named argument of an operation. A tuple: a command reads hundreds of them as it starts.

    Attributes:
        name: Its key in the JSON object; on the command line `--name`, unless `option` says else.
        type: `texts` is a list of texts; `pairs` is a list of [name, value], where a value is any
            JSON value, and on the command line NAME=VALUE. Both may be repeated there.
        help: A sentence.
        default: What the handler gets where nothing was given.
        least: Of a number; `most` likewise.
        bytes_max: Of a text.
        place: Its name if it stands without an option: `NODE`.
        is_several: A text of which several may be given: the operation is done for each of them,
            and answers with the list of what came of it.
        is_words: A text in its place takes all words behind it, so that it needs no quotes.
        option: The option, where it is not `--name`, and a short one: `-p/--priority`.
        value: What the help calls its value.
        file: What `--file PATH` reads: the text itself, or of `pairs` the value of this name.
        is_typed: Whether the command has it, and not only the socket.
    """

    name: str
    type: ArgumentType = "text"
    help: str = ""
    required: bool = False
    default: Any = None
    choices: tuple[str, ...] = ()
    least: float | None = None
    most: float | None = None
    bytes_max: int = TEXT_BYTES_MAX
    place: str = ""
    is_several: bool = False
    is_words: bool = False
    option: str = ""
    value: str = ""
    file: str = ""
    is_typed: bool = True

    @property
    def takes_all(self) -> bool:
        """Whether all words are its, from its place on."""
        return self.is_several or self.is_words or self.type == "texts"

    @property
    def is_path(self) -> bool:
        """Whether its name or its placeholder in the help marks it as a file system path."""
        words = {self.place, self.value}
        return self.name in {"folder", "paths"} or not words.isdisjoint({"FILE", "PATH", "DIR"})

    @property
    def options(self) -> list[str]:
        """As it is typed: `-p`, `--priority`."""
        return (self.option or f"--{self.name.replace('_', '-')}").split("/")


class Operation(NamedTuple):
    """
    A row of the table.

    Attributes:
        name: Of the operation, and of its command: `kind_add` is typed `kind add`.
        handler: `module:function`, called with the `Context` and the checked arguments.
        arguments: In the order in which they are typed.
        help: One line.
        text: What else there is to say of it.
        answer: What its data is.
        needs: The permission, in words.
        errors: What it may be refused for, besides wrong arguments: (exit code, when).
        effect: A `read` answers from the replica alone, so it begins when what that shows is on
            disk. A `write` adds to the log. Others are about the node itself.
        acts: Whether it is done as an agent: a command that has no session finds out whose it is.
        is_stream: It lasts until the caller goes away, and takes none of the places of those that
            end.
        is_long_poll: It may wait for minutes before it answers. Such calls have their own limit.
        bytes_max: Of its arguments as JSON text.
        sent_as: What the command asks for, where nodes of the first version call it otherwise.
        is_command: Whether the command line has it under this name.
        is_quiet: Whether its command says nothing where there is no mesh, without an error.
        may: The least `--may` level that lets an HTTP token call it. Leave it at `all` if it
            changes who may do what, runs programs, or reads or writes the node's files.
        subtree: None closes it to tokens that are confined to a subtree. Otherwise the arguments
            that name Worknodes; they must be in the subtree, and the first defaults to its root.
            The handler filters whatever else it reads with `Context.can_see`.
        is_by_hand: Whether its command does more than to ask and show: it stands in `cli.commands`.
    """

    name: str
    handler: "str | Handler"
    arguments: tuple[Argument, ...] = ()
    help: str = ""
    text: str = ""
    answer: str = ""
    needs: str = ""
    errors: tuple[tuple[int, str], ...] = ()
    effect: Literal["read", "write", "node"] = "node"
    acts: bool = False
    is_stream: bool = False
    is_long_poll: bool = False
    bytes_max: int = 1024 * 1024
    sent_as: str = ""
    is_command: bool = True
    is_quiet: bool = False
    is_by_hand: bool = False
    may: Literal["read", "work", "all"] = "all"
    subtree: tuple[str, ...] | None = None

    @property
    def words(self) -> list[str]:
        """Its command as it is typed."""
        return self.name.split("_")


class Family(NamedTuple):
    """
    Operations that belong together; `cli.output` has a module of the same name.

    `groups` are the first words of commands of two, each with its line in the help.
    """

    name: str
    title: str
    operations: tuple[Operation, ...]
    groups: tuple[tuple[str, str], ...] = ()
