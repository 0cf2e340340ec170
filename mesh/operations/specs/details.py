"""The argument with which the SDK sends the details of a typed value."""

from __future__ import annotations

from mesh.core.json_values import DETAILS_BYTES_MAX
from mesh.operations.spec import Argument


def details_argument(name: str) -> Argument:
    return Argument(
        name,
        bytes_max=DETAILS_BYTES_MAX,
        is_cli_argument=False,
        help="What the Python SDK needs beside that JSON to restore a typed value.",
    )
