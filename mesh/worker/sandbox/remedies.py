"""The commands that let bubblewrap start, chosen by its error and by this system."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

#: Bubblewrap's and the kernel's words for a namespace that is refused, or has no rights.
_REFUSED: Final = re.compile(
    r"namespace|[ug]id map|RTM_NEW|pivot_root|make / slave|mount (proc|tmpfs|devpts)", re.IGNORECASE
)
_PROFILE: Final = "bwrap-userns-restrict"
_APPARMOR: Final = (
    "AppArmor restricts user namespaces here; load bubblewrap's profile: "
    "sudo apt install apparmor-profiles && "
    f"sudo install -m 644 /usr/share/apparmor/extra-profiles/{_PROFILE} /etc/apparmor.d/ && "
    f"sudo apparmor_parser -r /etc/apparmor.d/{_PROFILE}"
)
_CONTAINER: Final = (
    "a container must allow user namespaces and leave /proc unmasked; start it with `docker run "
    "--security-opt seccomp=unconfined --security-opt apparmor=unconfined --security-opt "
    "systempaths=unconfined` or `podman run --security-opt unmask=ALL`. If the container is "
    "confinement enough, use --no-sandbox"
)
#: Kernel settings that turn user namespaces off at 0, each with a value that turns them on.
_SWITCHES: Final = {"kernel.unprivileged_userns_clone": 1, "user.max_user_namespaces": 15_000}


def remedy(output: str, root: Path = Path("/")) -> str:
    """Return the next step after bubblewrap has printed *output*, on the system at *root*."""

    def setting(name: str) -> str:
        with suppress(OSError):
            return (root / "proc/sys" / name.replace(".", "/")).read_text().strip()
        return ""

    if not _REFUSED.search(output):
        return (
            "`mesh sandbox --dry-run` lists the paths that it mounts; check the one that it names"
        )
    is_container = any((root / name).exists() for name in (".dockerenv", "run/.containerenv"))
    # AppArmor lets the namespace be made, and then refuses its first use.
    if re.search(r"[ug]id map: Permission denied|RTM_NEW", output):
        return f"{_APPARMOR}. Otherwise, {_CONTAINER}" if is_container else _APPARMOR
    # A container shows its host's kernel settings, and cannot change them.
    if is_container or "mount proc" in output:
        return _CONTAINER
    for name, value in _SWITCHES.items():
        if setting(name) == "0":
            return (
                f"user namespaces are off; turn them on: echo {name}={value} | "
                "sudo tee /etc/sysctl.d/60-user-namespaces.conf && sudo sysctl --system"
            )
    if setting("kernel.apparmor_restrict_unprivileged_userns") == "1":
        return _APPARMOR
    return f"a service must not set RestrictNamespaces, and {_CONTAINER}"
