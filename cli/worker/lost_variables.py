"""The variables of this shell that a worker may depend on, and that a service does not inherit."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from fnmatch import fnmatchcase
from typing import Final

from mesh.worker.agents.driver import AGENTS
from mesh.worker.project.clone import CloneSettings
from mesh.worker.sandbox.policy import WITHHELD
from mesh.worker.sandbox.toolchains import CERTIFICATES, VARIABLES

_PROXIES: Final = ("http_proxy", "https_proxy", "all_proxy", "no_proxy")
_OTHERS: Final = (
    *_PROXIES,
    *map(str.upper, _PROXIES),
    *("GH_HOST", "GH_CONFIG_DIR", "GIT_SSH*", "GIT_ASKPASS", "GIT_CONFIG_*", "GNUPGHOME"),
    *("PIP_*INDEX_URL", "UV_*INDEX*", "npm_config_registry", "NPM_CONFIG_REGISTRY", "NPM_TOKEN"),
    *("GOPROXY", "GOPRIVATE", "GOPATH", "CARGO_HOME", "RUSTUP_HOME"),
    *("XDG_CONFIG_HOME", "XDG_DATA_HOME"),
    *(
        f"{owner}_*{end}"
        for owner in ("GH", "GITHUB", "GITEA", "FORGEJO")
        for end in ("KEY", "TOKEN")
    ),
)


def lost_variables(
    present: Iterable[str], kept: Collection[str], settings: CloneSettings
) -> list[str]:
    """Return those of the names *present* that agents, git or the project's tools read."""
    patterns = [*_OTHERS, *WITHHELD, *CERTIFICATES, *VARIABLES]
    for login in (profile.login for profile in AGENTS.values()):
        patterns += (*login.variables, login.folder[1])
    patterns += " ".join(settings.entries("sandbox.env")).replace(",", " ").split()
    return sorted(
        name
        for name in present
        if name not in kept and any(fnmatchcase(name, pattern) for pattern in patterns)
    )
