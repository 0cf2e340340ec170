"""The wrapper around every command: it sets up output and interrupts, and maps errors to codes."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from cli import interrupts
from cli.app import App, OutputClosed, discard, format_error, output_error, print_error
from cli.parsing import fast_path
from mesh.core.errors import Denied, LocalError, MeshError, UsageError


def main(arguments: Sequence[str] | None = None) -> NoReturn:
    """Run one `mesh` command line and exit the process with its exit code."""
    argv = list(sys.argv[1:] if arguments is None else arguments)
    app = App()
    # Honour --json even if the arguments cannot be parsed.
    before_dashes = argv[: argv.index("--")] if "--" in argv else argv
    app.is_json = "--json" in before_dashes
    # They are None if the caller closed them, as in `mesh list >&-`.
    sys.stdin = sys.stdin or Path(os.devnull).open()  # noqa: SIM115 - until the end
    sys.stdout = sys.stdout or Path(os.devnull).open("w")  # noqa: SIM115 - as above
    sys.stderr = sys.stderr or Path(os.devnull).open("w")  # noqa: SIM115 - as above
    for stream in (sys.stdout, sys.stderr):
        if hasattr(stream, "reconfigure"):
            # A terminal that cannot show "✓" gets "?" instead of a traceback.
            stream.reconfigure(errors="replace")
    if app.is_json and hasattr(sys.stdout, "reconfigure"):
        # JSON is always UTF-8, whatever the locale.
        sys.stdout.reconfigure(encoding="utf-8")
    err, out = format_error(app, LocalError(interrupts.INTERRUPTED))
    with interrupts.exiting(interrupts.FAILED, err, out):
        code = _run(app, argv)
        if code == UsageError.exit_code and _is_hook(argv):
            # Coding agents take exit code 2 from a hook as a denial of the tool call.
            code = LocalError.exit_code
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        discard(sys.stdout)
    except OSError as error:
        code = _fail(app, output_error(error))
    sys.exit(code)


def _is_hook(argv: Sequence[str]) -> bool:
    remaining = iter(argv)
    for word in remaining:
        if word in {"--home", "--session"}:
            next(remaining, None)
        elif not word.startswith("-"):
            return word == "hook"
    return False


def _run(app: App, arguments: list[str]) -> int:
    try:
        if (call := fast_path.parse(app, arguments)) is not None:
            return fast_path.run_of(call[0])(app, *call)
        from cli import group  # noqa: PLC0415 - click takes longer than the call

        return group.run(app, arguments)
    except MeshError as error:
        return _fail(app, error)
    except KeyboardInterrupt:
        return _fail(app, LocalError(interrupts.INTERRUPTED))
    except OutputClosed:
        discard(sys.stdout)
        return 0
    except Exception as error:  # noqa: BLE001 - whatever is left becomes one clear line
        return _fail(app, _to_mesh_error(error))


def _fail(app: App, error: MeshError) -> int:
    interrupts.set_exit_code(error.exit_code)
    print_error(app, error)
    return error.exit_code


def _to_mesh_error(error: Exception) -> MeshError:
    """Convert an exception from a lower layer into an error for the user."""
    from capability.errors import CapabilityError, TicketError  # noqa: PLC0415 - rarely needed

    if isinstance(error, TicketError):
        # Its message ends with the hint.
        message, _, hint = str(error).rpartition("; ")
        return UsageError(message or hint, hint=hint)
    if isinstance(error, CapabilityError):
        return Denied(str(error), hint="ask a member for a new ticket: mesh invite")
    if isinstance(error, OSError):
        return LocalError(f"{error.filename or 'system'}: {error.strerror or error}")
    if os.environ.get("MESH_DEBUG"):
        import traceback  # noqa: PLC0415 - rarely needed

        traceback.print_exception(error)
    return LocalError(
        f"internal error: {type(error).__name__}: {error}",
        hint="MESH_DEBUG=1 prints the traceback; please report it",
    )
