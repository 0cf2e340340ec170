"""`mesh encryption`: encrypt the node's home at rest with a passphrase."""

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
_STATES: Final = {
    fscrypt.OFF: "not encrypted",
    fscrypt.LOCKED: "encrypted and locked",
    fscrypt.UNLOCKED: "encrypted, and unlocked until the machine stops",
    fscrypt.LOCKING: "encrypted, and locked except for files that were open: lock it again",
}
_FILE: Final[dict[str, Any]] = {
    "type": click.File("r"),
    "metavar": "PATH",
    "help": (
        "Read the passphrase from this file's first line; - is standard input. Default: prompt."
    ),
}


@click.group("encryption", short_help="Encrypt, lock or unlock the node's home.")
@global_options
def group() -> None:
    """Encrypt the node's home with file system encryption (Linux, ext4 or F2FS)."""


@command("on")
@click.option("--passphrase-file", **_FILE)
def on(app: App, passphrase_file: Any) -> None:
    """
    Encrypt the node's home. The node must be stopped.

    Run this before `mesh init`, `join` or `restore` if you can, so that no plaintext ever reaches
    the disk.
    """
    had_node = app.home.exists
    secret = _passphrase(passphrase_file, is_new=True)
    app.progress("copying the home into an encrypted folder")
    with interrupts.raising():
        encryption.encrypt(app.home, secret)
    more = ["after each start of the machine: mesh encryption unlock"]
    if had_node:
        more.append("the plaintext files are deleted, but remain on the disk until overwritten")
    _report(app, "✓ ", *more)


@command("unlock")
@click.option("--passphrase-file", **_FILE)
def unlock(app: App, passphrase_file: Any) -> None:
    """Unlock the node's encrypted home until it is locked or the machine shuts down."""
    encryption.require_encrypted(app.home)
    encryption.unlock(app.home, _passphrase(passphrase_file))
    _report(app, "✓ ")


@command("lock")
def lock(app: App) -> None:
    """Lock the node's encrypted home. The node must be stopped."""
    encryption.lock(app.home)
    _report(app, "✓ ")


@command("passphrase")
@click.option("--passphrase-file", **_FILE)
@click.option("--new-passphrase-file", **_FILE)
def passphrase(app: App, passphrase_file: Any, new_passphrase_file: Any) -> None:
    """Change the passphrase of the node's encrypted home. The node may keep running."""
    encryption.require_encrypted(app.home)
    old = _passphrase(passphrase_file)
    new = _passphrase(new_passphrase_file, is_new=True, option="--new-passphrase-file")
    encryption.change_passphrase(app.home, old=old, new=new)
    _report(app, "✓ the passphrase is changed; ")


@command("status")
def status(app: App) -> None:
    """Show whether the node's home is encrypted and locked."""
    _report(app, "")


def _report(app: App, done: str, *more: str) -> None:
    home = app.home.path
    leftover = encryption.staging_folder(app.home)
    state = encryption.state(app.home)
    if has_leftover := leftover.exists():
        problem = f"{leftover} remains from an interrupted run and may hold plaintext"
        more += (f"{problem}: mesh encryption on",)
    data = {"home": str(home), "state": state, "leftover": str(leftover) if has_leftover else None}
    app.done(data, "\n  ".join((f"{done}{home} is {_STATES[state]}", *more)))


def _passphrase(file: Any, *, is_new: bool = False, option: str = "--passphrase-file") -> bytes:
    """
    Read a passphrase from *file* or a prompt, stripped and normalized to Unicode NFC.

    Typing it and saving it with any editor thus give the same bytes.
    """
    what = "new passphrase" if is_new else "passphrase"
    text = ""
    if file is not None:
        text = read_text(file, characters_max=_CHARACTERS_MAX)
    elif sys.stdin.isatty():
        # Raise on Ctrl-C, so that the terminal's echo is restored.
        with interrupts.raising():
            text = click.prompt(what, hide_input=True, confirmation_prompt=is_new, err=True)
    if not (lines := text.strip().splitlines()):
        raise UsageError(
            f"no {what} was given", hint=f"type it at a terminal, or name a file: {option} PATH"
        )
    return unicodedata.normalize("NFC", lines[0].strip()).encode()


for subcommand in (on, unlock, lock, passphrase, status):
    group.add_command(subcommand)
