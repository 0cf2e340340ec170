"""Constants of the local client protocol. Cheap to import, because every client does."""

from typing import Final

from mesh.core.version import VERSION

__all__ = [
    "CONFINE",
    "JSON_TYPE",
    "LINES_TYPE",
    "OPERATIONS_PATH",
    "SCHEMA_VERSION",
    "VERSION",
    "VERSION_HEADER",
]

#: The version of the envelope, on the socket and standard output. Keys are only ever added.
SCHEMA_VERSION: Final = 1
#: The header in which client and node exchange their `VERSION`.
VERSION_HEADER: Final = "Mesh-Version"
#: The URL prefix of operations.
OPERATIONS_PATH: Final = "/v1/op/"
#: The request that confines the rest of a connection to the authority of one task.
CONFINE: Final = "confine"
#: Media types: one JSON document, or one per line.
JSON_TYPE: Final = "application/json"
LINES_TYPE: Final = "application/x-ndjson"
