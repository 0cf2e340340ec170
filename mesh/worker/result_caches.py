"""
Keeping a tool's cache from giving a verdict.

Some tools skip a test whose known inputs are unchanged, but a test may read more than they know.
Their caches are outside the worktree, so cleaning it does not help. A script in front of each
command turns them off. It runs inside any confinement and after `[env]`, so it extends the values
that the command would have got, and passes on none that a sandbox withholds.
"""

from __future__ import annotations

import secrets
import shlex
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from mesh.worker.confinement import is_confined
from mesh.worker.watchdog import delete_folder

#: Shell text by tool. `$mesh_run` is unique, and `$mesh_temporary` is an empty folder, if needed.
_REMEDIES: Final = {
    # GOFLAGS=-count=1 would hide `go env -w`, and break a Makefile's `go build $(GOFLAGS)`.
    # GODEBUG is part of a result's key since Go 1.23. Expiry also works before that, and for a
    # command that drops the variable, but misses what other checks store meanwhile.
    "Go": """
        export GODEBUG="${GODEBUG:+$GODEBUG,}meshrun=$mesh_run"
        if command -v go && git ls-files '*go.mod' | grep -q .; then go clean -testcache; fi
    """,
    "Turborepo": "export TURBO_FORCE=true",
    "Nx": "export NX_SKIP_NX_CACHE=true",
    "Gradle": 'export GRADLE_OPTS="${GRADLE_OPTS:+$GRADLE_OPTS }-Dorg.gradle.caching=false"',
    "Maven": 'export MAVEN_OPTS="${MAVEN_OPTS:+$MAVEN_OPTS }-Dmaven.build.cache.enabled=false"',
    # No environment variable turns Bazel's cache off, so its cached test results are deleted.
    # `bazel info` starts Bazel's server, which the check's command then reuses.
    "Bazel": """
        if { [ -f MODULE.bazel ] || [ -f WORKSPACE ] || [ -f WORKSPACE.bazel ]; } &&
            mesh_outputs=$(bazel info output_path || bazelisk info output_path)
        then find "$mesh_outputs"/*/testlogs -name test.cache_status -delete; fi
    """,
    # In a folder that worktrees share, Cargo takes another one's newer build for this one's.
    # Only a shared folder is replaced, since the command looks for its programs in the other.
    # A relative path in the user's file starts from the user's home, so it is shared too.
    "Cargo": """
        mesh_is_shared() {
            case $2 in
                '') grep -E "^ *(build[.])?$1 *=" "${CARGO_HOME:-$HOME/.cargo}/config.toml" |
                    grep -qv '[{]workspace-' ;;
                *'{workspace-'*) false ;;
                /* | ..* | '{cargo'*) true ;;
                *) false ;;
            esac
        }
        if mesh_is_shared target-dir "${CARGO_TARGET_DIR:-${CARGO_BUILD_TARGET_DIR:-}}"
        then export CARGO_TARGET_DIR="$PWD/target"; fi
        if mesh_is_shared build-dir "${CARGO_BUILD_BUILD_DIR:-}"
        then export CARGO_BUILD_BUILD_DIR="$PWD/target"; fi
    """,
    # It keeps transformed files in TMPDIR, whatever else their transformer has read.
    "Jest": """
        if [ "$mesh_temporary" ] && git grep -qE 'jest|react-scripts' -- '*package.json'; then
            export TMPDIR="$mesh_temporary"
        fi
    """,
}


@contextmanager
def turned_off() -> Iterator[str]:
    """Yield the shell text that turns those caches off for one command. Raises OSError."""
    # A confined command has a temporary folder of its own.
    folder = "" if is_confined() else tempfile.mkdtemp(prefix="mesh-")
    values = f"mesh_run={secrets.token_hex(8)} mesh_temporary={shlex.quote(folder)}"
    try:
        yield "\n".join(("{", values, *_REMEDIES.values(), "} </dev/null >/dev/null 2>&1"))
    finally:
        if folder:
            delete_folder(Path(folder))
