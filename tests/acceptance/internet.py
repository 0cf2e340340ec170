"""
A small Internet in network namespaces, with the kinds of network that users are behind.

To use it from a shell, as root: python -m tests.acceptance.internet
"""

from __future__ import annotations

import shlex
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

import click
from attrs import define, field

from tests.acceptance import nat
from tests.acceptance.machine import REPOSITORY
from tests.acceptance.netns import INTERFACE, Host, Lan, run
from tests.waiting import wait_until

#: The public machine `vm` has this name, with an address in each family.
NAME = "relay.example.org"
PUBLIC, PUBLIC_IPV6 = "203.0.113", "2001:db8::"
PROXY_PORT, PROXY_LOGIN = 3128, "ann:s3cret"
NGINX, TINYPROXY = "/usr/sbin/nginx", "/usr/bin/tinyproxy"
NGINX_SERVER = REPOSITORY / "examples/relay/relay.conf"
KINDS = {
    "vm": f"a public address in each family, and the name {NAME}",
    "cloud": "a private address, to which its provider maps a public one",
    "laptop": "behind a home router",
    "desk": "behind an office NAT with random ports",
    "corp": "no route out; HTTPS_PROXY names a proxy that allows only port 443",
    "six": "only IPv6, and no incoming connections",
}
_RANDOM_PORTS = nat.ROUTER.replace("masquerade", "masquerade fully-random")
_MAPPING = """
table ip router {{
    chain in {{ type nat hook prerouting priority -100; iifname {wan} dnat to {address}; }}
    chain out {{ type nat hook postrouting priority 100; oifname {wan} masquerade; }}
}}
"""
ONLY_OUTGOING = """
table inet closed {
    chain in { type filter hook input priority 0; iifname != lo tcp flags == syn drop; }
}
"""
#: `ip netns exec` gives each command a mount namespace, so these files are its own.
_OWN_NAMES = (
    'mount --bind "$0/hosts" /etc/hosts && mount --bind "$0/resolv.conf" /etc/resolv.conf && '
    'exec "$@"'
)


@define(eq=False)
class Internet:
    """Builds machines on demand. A name is one of `KINDS`, with a digit for a further one."""

    folder: Path
    routers: dict[Host, Host] = field(factory=dict)
    _lan: Lan = field(init=False)
    _stack: ExitStack = field(factory=ExitStack)

    def __enter__(self):
        self._lan = Lan(self.folder, network=PUBLIC)
        (self.folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        (self.folder / "hosts").write_text(
            f"127.0.0.1 localhost\n{PUBLIC}.1 {NAME}\n{PUBLIC_IPV6}1 {NAME}\n"
        )
        self._lan.build([])
        self._add_ipv6(self._public("vm"))
        return self

    def __exit__(self, *_):
        with self._stack:
            self._lan.clean()

    @property
    def vm(self) -> Host:
        return self._lan.hosts[0]

    def add(self, name: str, *, round_trip_s: float = 0.0) -> Host:
        """Add a machine. One behind a router may be *round_trip_s* away from it."""
        kind, host = name.rstrip("0123456789"), self._public(name)
        if kind == "six":
            self._add_ipv6(host)
            run("ip", "-n", host.namespace, "-4", "addr", "flush", "dev", INTERFACE)
            run(*host.prefix, "nft", "-f", "-", text=ONLY_OUTGOING)
        elif kind != "vm":
            router = self.routers[host] = self._public(f"r{name}")
            network = f"192.168.{len(self._lan.hosts)}"
            mapping = _MAPPING.format(wan=INTERFACE, address=f"{network}.2")
            rules = {"laptop": nat.ROUTER, "desk": _RANDOM_PORTS, "cloud": mapping, "corp": ""}
            cable = self._slow_cable(round_trip_s / 2) if round_trip_s else nat.plain_cable
            nat.put_behind(router, host, network, rules=rules[kind], cable=cable)
            if kind == "corp":
                self._start_proxy(router, host, f"{network}.1")
        return host

    def public_address(self, host: Host) -> str:
        return self.routers.get(host, host).address

    def move(self, host: Host) -> None:
        """Move *host* to a new network, with new private and public addresses."""
        router = self.routers[host] = self._public(f"m{len(self._lan.hosts)}")
        nat.put_behind(router, host, f"192.168.{len(self._lan.hosts)}")

    def start(self, host: Host, *words, **options) -> subprocess.Popen:
        """Start a program on *host* that runs until the end of the test."""
        process = subprocess.Popen(
            [*host.prefix, *map(str, words)], env=host.environment(), text=True, **options
        )
        return self._stack.enter_context(process)

    def listens(self, host: Host, port: int) -> None:
        words = [*host.prefix, "ss", "-Hltn", f"sport = {port}"]
        wait_until(lambda: subprocess.check_output(words), f"port {port}", within_s=30)

    def start_nginx(self) -> Path:
        """Run the example's configuration on `vm`, and return its private certificate."""
        folder = self.folder / "nginx"
        folder.mkdir()
        certificate = folder / "fullchain.pem"
        run(
            *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
            *("-nodes", "-days", "2", "-subj", f"/CN={NAME}"),
            *("-addext", f"subjectAltName=DNS:{NAME}"),
            *("-keyout", str(folder / "privkey.pem"), "-out", str(certificate)),
        )
        server = NGINX_SERVER.read_text().replace(f"/etc/letsencrypt/live/{NAME}", str(folder))
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = "".join(f"{kind}_temp_path {folder}/{kind};\n" for kind in kinds)
        (folder / "nginx.conf").write_text(
            f"daemon off; user root; pid {folder}/pid;\nevents {{}}\nhttp {{\n{paths}{server}}}\n"
        )
        words = (NGINX, "-e", folder / "error.log", "-c", folder / "nginx.conf")
        self.start(self.vm, "env", "-i", *words)
        self.listens(self.vm, 443)
        return certificate

    def _public(self, name: str) -> Host:
        host = self._lan.add(name)
        host.prefix = (*host.prefix, "sh", "-c", _OWN_NAMES, str(self.folder))
        return host

    def _add_ipv6(self, host: Host) -> None:
        address = f"{PUBLIC_IPV6}{host.address.rpartition('.')[2]}/64"
        run("ip", "-n", host.namespace, "addr", "add", address, "dev", INTERFACE, "nodad")

    def _start_proxy(self, router: Host, host: Host, address: str) -> None:
        run(*router.prefix, "sh", "-c", "echo 0 > /proc/sys/net/ipv4/ip_forward")
        path = self.folder / f"{host.name}-proxy.conf"
        path.write_text(
            f"Listen {address}\nPort {PROXY_PORT}\nConnectPort 443\nTimeout 60\nLogLevel Connect\n"
            f'BasicAuth {PROXY_LOGIN.replace(":", " ")}\nLogFile "{path.with_suffix(".log")}"\n'
        )
        self.start(router, "env", "-i", TINYPROXY, "-d", "-c", path)
        self.listens(router, PROXY_PORT)
        host.env["HTTPS_PROXY"] = f"http://{PROXY_LOGIN}@{address}:{PROXY_PORT}"

    def _slow_cable(self, delay_s: float):
        def connect(router: Host, host: Host) -> None:
            script = Path(__file__).with_name("wire.py")
            words = (sys.executable, script, delay_s, "inside", "far")
            assert self.start(router, *words, stdout=subprocess.PIPE).stdout.readline()
            moving = ("far", "netns", host.namespace, "name", INTERFACE)
            run("ip", "-n", router.namespace, "link", "set", *moving)

        return connect


def _script(hosts: list[Host]) -> str:
    """Return a shell script that runs a command on one of *hosts*, in its own home folder."""
    cases = []
    for host in hosts:
        host.path.mkdir()
        path = f"{Path(sys.executable).parent}:/usr/local/bin:/usr/bin:/bin:/usr/sbin"
        variables = {"HOME": host.path, "PATH": path, "LANG": "C.UTF-8", **host.env}
        settings = (f"{name}={value}" for name, value in variables.items())
        named = ("unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', host.name)
        words = shlex.join((*host.prefix, *named, "env", "-i", "-C", str(host.path), *settings))
        cases.append(f'{host.name}) shift; exec {words} "$@";;\n')
    return f'#!/bin/sh\ncase "$1" in\n{"".join(cases)}*) echo "no host $1" >&2; exit 2;;\nesac\n'


@click.command()
@click.option("--nginx", is_flag=True, help="Run nginx on vm, with a trusted certificate.")
def main(*, nginx: bool) -> None:
    """Build one machine of each kind, and keep them until this process is ended."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="net-") as folder, Internet(Path(folder)) as internet:
        hosts = [internet.vm, *(internet.add(kind) for kind in KINDS if kind != "vm")]
        if nginx:
            certificate = internet.start_nginx()
            for host in hosts:
                host.env["SSL_CERT_FILE"] = str(certificate)
        script = Path(folder) / "on"
        script.write_text(_script(hosts))
        script.chmod(0o755)
        for host in hosts:
            public = internet.public_address(host) if host.name in {"vm", "cloud"} else ""
            print(f"{host.name:<7} {public:<13} {KINDS[host.name]}")
        print(f"\nRun a command with: {script} HOST COMMAND…, such as {script} laptop mesh init")
        print(f"It runs in the host's home folder, {folder}/HOST.")
        print("Ctrl-C or SIGTERM removes the hosts, their processes and their files.", flush=True)
        with suppress(KeyboardInterrupt):
            signal.pause()


if __name__ == "__main__":
    main()
