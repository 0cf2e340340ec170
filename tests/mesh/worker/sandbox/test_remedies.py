"""Each system gets its own commands. The errors are those of bubblewrap 0.9 to 0.12."""

import pytest

from mesh.worker.sandbox.bubblewrap import remedy

UBUNTU = {"proc/sys/kernel/apparmor_restrict_unprivileged_userns": "1"}
REFUSED = "bwrap: No permissions to create new namespace, likely because the kernel does not allow"


@pytest.mark.parametrize(
    ("output", "files", "command"),
    [
        # anthropic-experimental/sandbox-runtime issue 74, and akitaonrails/ai-jail issue 34.
        ("bwrap: loopback: Failed RTM_NEWADDR: Operation not permitted", UBUNTU, "apparmor_parser"),
        ("bwrap: setting up uid map: Permission denied", {".dockerenv": ""}, "extra-profiles"),
        ("bwrap: Can't mount proc on /newroot/proc: Operation not permitted", {}, "systempaths"),
        (REFUSED, {**UBUNTU, ".dockerenv": ""}, "docker run"),
        (REFUSED, {"run/.containerenv": ""}, "podman run"),
        (REFUSED, {"proc/sys/kernel/unprivileged_userns_clone": "0"}, "userns_clone=1"),
        (
            "bwrap: Creating new namespace failed: No space left on device",
            {"proc/sys/user/max_user_namespaces": "0"},
            "max_user_namespaces=15000",
        ),
        (REFUSED, {}, "RestrictNamespaces"),
        ("bwrap: Can't find source path /data: No such file or directory", UBUNTU, "--dry-run"),
    ],
)
def test_the_remedy_fits_the_error_and_the_system(tmp_path, output, files, command):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert command in remedy(output, tmp_path)
