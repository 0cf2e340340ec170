"""`mesh encryption`: a home that nobody reads without its passphrase once the machine is off."""

from __future__ import annotations

import sys
import unicodedata
from typing import Any, Final

import click

from cli import interrupts
from cli.app import App
from cli.parsing.options import command, global_options
from cli.parsing.parameter_types import read_text
from mesh.core.errors import UsageError
from mesh.storage import encryption, fscrypt

_CHARACTERS_MAX: Final = 4_096
_WORDS: Final = {
    fscrypt.OFF: "not encrypted",
    fscrypt.LOCKED: "encrypted and locked",
    fscrypt.UNLOCKED: "encrypted, and unlocked until the machine stops",
    fscrypt.LOCKING: "encrypted, and locked but for files that were open: lock it again",
}
_FILE: Final[dict[str, Any]] = {
    "type": click.File("r"),
    "metavar": "PATH",
    "help": "Has it in its first line; - is standard input. Without it a terminal asks.",
}


@click.group("encryption", short_help="Encrypt the home on its disk; lock and unlock it.")
@global_options
def group() -> None:
    """Have the file system encrypt all that is in the home (Linux, with ext4 or F2FS)."""


@command("on")
@click.option("--passphrase-file", **_FILE)
def on(app: App, passphrase_file: Any) -> None:
    """
    Encrypt the home, while its node is stopped.

    Best before `mesh init`, `join` or `restore`: then nothing of it is ever plain on the disk.
    """
    had_node = app.home.exists
    said = _passphrase(passphrase_file, is_new=True)
    app.progress("the home is copied into an encrypted folder")
    with interrupts.raising():
        encryption.encrypt(app.home, said)
    more = ["after each start of the machine: mesh encryption unlock"]
    if had_node:
        more.append("the plain files are deleted, but the disk has them until it writes over them")
    _tell(app, "✓ ", *more)


@command("unlock")
@click.option("--passphrase-file", **_FILE)
def unlock(app: App, passphrase_file: Any) -> None:
    """Make the home readable, until it is locked or the machine stops."""
    encryption.require_encrypted(app.home)
    encryption.unlock(app.home, _passphrase(passphrase_file))
    _tell(app, "✓ ")


@command("lock")
def lock(app: App) -> None:
    """Make the home unreadable now, while its node is stopped."""
    encryption.lock(app.home)
    _tell(app, "✓ ")


@command("passphrase")
@click.option("--passphrase-file", **_FILE)
@click.option("--new-passphrase-file", **_FILE)
def passphrase(app: App, passphrase_file: Any, new_passphrase_file: Any) -> None:
    """Give the home another passphrase; its node may run."""
    encryption.require_encrypted(app.home)
    old = _passphrase(passphrase_file)
    new = _passphrase(new_passphrase_file, is_new=True, option="--new-passphrase-file")
    encryption.change_passphrase(app.home, old=old, new=new)
    _tell(app, "✓ the passphrase is changed; ")


@command("status")
def status(app: App) -> None:
    """Say whether the home is encrypted, and whether it is locked."""
    _tell(app, "")


def _tell(app: App, done: str, *more: str) -> None:
    home, left = app.home.path, encryption.leftover(app.home)
    state = encryption.state(app.home)
    if is_left := left.exists():
        more += (f"{left} is left of an interrupted run, and may be plain: mesh encryption on",)
    data = {"home": str(home), "state": state, "leftover": str(left) if is_left else None}
    app.done(data, "\n  ".join((f"{done}{home} is {_WORDS[state]}", *more)))


def _passphrase(file: Any, *, is_new: bool = False, option: str = "--passphrase-file") -> bytes:
    """The same bytes, whether it was typed or saved, and by whichever editor."""
    what, text = "new passphrase" if is_new else "passphrase", ""
    if file is not None:
        text = read_text(file, characters_max=_CHARACTERS_MAX)
    elif sys.stdin.isatty():
        # So that the terminal shows again what is typed.
        with interrupts.raising():
            text = click.prompt(what, hide_input=True, confirmation_prompt=is_new, err=True)
    if not (lines := text.strip().splitlines()):
        raise UsageError(f"no {what}", hint=f"type it at a terminal, or name a file: {option} PATH")
    return unicodedata.normalize("NFC", lines[0].strip()).encode()


for each in (on, unlock, lock, passphrase, status):
    group.add_command(each)
