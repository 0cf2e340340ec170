"""Machines behind masquerading routers, and a public SSH host, each in a network namespace."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from contextlib import suppress

from attrs import define, field

from tests.acceptance.netns import INTERFACE, Host, run
from tests.waiting import wait_until

SSHD = "/usr/sbin/sshd"
#: The router forwards only what a machine behind it has begun.
ROUTER = f"""
table ip router {{
    chain out {{ type nat hook postrouting priority 100; oifname {INTERFACE} masquerade; }}
    chain through {{
        type filter hook forward priority 0; policy drop;
        iifname inside accept; ct state established,related accept;
    }}
}}
"""


def plain_cable(router: Host, host: Host) -> None:
    run(
        *("ip", "link", "add", INTERFACE, "netns", host.namespace, "type", "veth"),
        *("peer", "name", "inside", "netns", router.namespace),
    )


def put_behind(router: Host, host: Host, network: str, *, rules=ROUTER, cable=plain_cable) -> None:
    """Move *host* from the switch to the private *network* of *router*."""
    run("ip", "-n", host.namespace, "link", "del", INTERFACE)
    cable(router, host)
    host.address = f"{network}.2"
    outer = f"addr add {network}.1/24 dev inside\nlink set inside up\n"
    # Packets for other private networks vanish, as on the Internet.
    run("ip", "-n", router.namespace, "-batch", "-", text=outer + "route add blackhole default\n")
    inner = f"addr add {host.address}/24 dev {INTERFACE}\nlink set {INTERFACE} up\n"
    inner += f"route add default via {network}.1\n"
    run("ip", "-n", host.namespace, "-batch", "-", text=inner)
    run(*router.prefix, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
    run(*router.prefix, "nft", "-f", "-", text=rules)


def processes(host: Host, name: str) -> list[int]:
    """Return the processes in the host's namespace whose program is called *name*."""
    found = []
    for pid in subprocess.check_output(["ip", "netns", "pids", host.namespace], text=True).split():
        with suppress(OSError), open(f"/proc/{pid}/comm") as file:  # noqa: PTH123
            found += [int(pid)] if file.read().startswith(name) else []
    return found


def kill(host: Host, name: str) -> None:
    for pid in processes(host, name):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


@define(eq=False)
class SshServer:
    """An `sshd` with its own keys and configuration, whose account may only forward ports."""

    host: Host
    _process: subprocess.Popen[bytes] | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        folder = self.folder
        folder.mkdir()
        for key in ("host", "user"):
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / key))
        public = {key: (folder / f"{key}.pub").read_text() for key in ("host", "user")}
        (folder / "authorized").write_text(f"restrict,port-forwarding {public['user']}")
        (folder / "known").write_text(f"{self.host.address} {public['host']}")
        (folder / "sshd_config").write_text(
            f"ListenAddress {self.host.address}\nHostKey {folder}/host\nPidFile none\n"
            f"AuthorizedKeysFile {folder}/authorized\nStrictModes no\nUsePAM no\n"
            "PasswordAuthentication no\nKbdInteractiveAuthentication no\nMaxSessions 0\n"
        )

    @property
    def folder(self):
        return self.host.path.parent / "ssh"

    def admit(self, client: Host, config: str = "") -> None:
        """Put an `ssh` on the client's PATH that uses *config* and never the real `~/.ssh`."""
        folder = self.folder / client.name
        folder.mkdir()
        (folder / "config").write_text(config)
        (folder / "ssh").write_text(
            f'#!/bin/sh\necho "$*" >> {folder}/calls\n'
            f"exec {shutil.which('ssh')} -F {folder}/config -i {self.folder}/user "
            f'-o UserKnownHostsFile={self.folder}/known -o IdentityAgent=none "$@"\n'
        )
        (folder / "ssh").chmod(0o755)
        client.env["PATH"] = f"{folder}:{os.environ['PATH']}"

    def was_called_by(self, client: Host) -> bool:
        return (self.folder / client.name / "calls").exists()

    def start(self, *options: str) -> None:
        log = self.folder / "log"
        log.write_text("")
        # `ip netns exec` gives it a mount namespace, so this /run is its own.
        script = 'mount -t tmpfs none /run && mkdir -m 755 /run/sshd && exec "$@"'
        words = (SSHD, "-D", "-f", self.folder / "sshd_config", "-E", log, *options)
        self._process = subprocess.Popen([*self.host.prefix, "sh", "-c", script, "sh", *words])
        wait_until(
            lambda: "listening" in log.read_text(), "sshd", within_s=30, details=log.read_text
        )

    def stop(self) -> None:
        """Kill the server and every login."""
        kill(self.host, "sshd")
        self._process.wait()

    def freeze_logins(self) -> list[int]:
        """Suspend the processes of the current logins, and return them."""
        logins = [pid for pid in processes(self.host, "sshd") if pid != self._process.pid]
        for pid in logins:
            os.kill(pid, signal.SIGSTOP)
        return logins
