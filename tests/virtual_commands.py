"""Runs a `mesh` command in this process, so that it takes part in virtual time."""

import io
import json
from contextlib import redirect_stderr, redirect_stdout

from cli.main import main


def run_command(home, *words):
    """Return the exit code and the JSON envelope. No other thread may print meanwhile."""
    with redirect_stdout(io.StringIO()) as output, redirect_stderr(io.StringIO()):
        try:
            main(["--home", str(home), *map(str, words)])
        except SystemExit as ending:
            text = output.getvalue()
            return ending.code, json.loads(text) if "--json" in words and text else {}
    raise AssertionError("the command has not exited")
