"""
One login to an SSH host, kept up, which carries every connection through that host.

The login is an OpenSSH control master. Dials and the request for a relay port use its socket, so
dialling a peer that is off never logs in again.

A node's relay port follows from its key. A port chosen by the host would change when the host
restarts, and two nodes behind NAT could not tell each other. After a sleep the host may still hold
the port for the dead login, so the node takes one of the next few until its own is free.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from crdt.classes import define, field
from mesh.core.addresses import CONNECTING, SshHost, ssh_host
from mesh.core.backoff import Backoff
from mesh.transport.program import Program
from mesh.transport.tcp import DialError, describe

#: A node's own relay port and its substitutes.
PORTS_PER_NODE: Final = 4
#: Relay ports lie below the ephemeral ports of Linux and the node ports of Kubernetes.
RELAY_PORTS: Final = range(20_000, 30_000, PORTS_PER_NODE)
RETRY_S_MIN: Final = 1.0
#: The longest wait between logins: under the 6 connections in 30 s that `ufw limit` allows.
RETRY_S_MAX: Final = 6.0
#: The wait after a rejected login: under the 5 failures in 10 minutes that fail2ban allows.
REJECTED_RETRY_S: Final = 180.0
LOGIN_S_MAX: Final = 30.0
#: How often a node asks again for its own relay port, and checks that its socket still exists.
REVIEW_S: Final = 10.0
_POLL_S: Final = 0.05
#: These take precedence over the user's configuration, which decides everything else.
_OPTIONS: Final = (
    *("BatchMode=yes", "ConnectTimeout=10", "ServerAliveInterval=3", "ServerAliveCountMax=3"),
    *("ControlMaster=yes", "ControlPersist=no", "ClearAllForwardings=yes", "LogLevel=INFO"),
    *("ForwardAgent=no", "ForwardX11=no", "PermitLocalCommand=no", "RemoteCommand=none"),
)
#: How `ssh` ends when a host or jump host turns it away. It has no exit code for that. A host that
#: refuses an account, such as an expired one, just closes the connection after the key exchange.
_REFUSAL: Final = re.compile(
    r"Permission denied \(|Authentication failed|Received disconnect from"
    r"|\A(?!.*_exchange_identification).*Connection closed by (?!UNKNOWN)",
    re.DOTALL,
)
#: Runs its arguments until standard input closes, so that a killed node leaves no login behind.
_UNTIL_EOF: Final = 'exec 3<&0; (read _ <&3; kill 0) >/dev/null 2>&1 & exec "$@" 3<&-'

Accept = Callable[[trio.SocketStream], Awaitable[object]]


class _Refused(DialError):
    """The host was reached, and has refused the login."""


def relay_port(node_key: bytes) -> int:
    """Return the port that a node asks for on every relay."""
    return RELAY_PORTS[int.from_bytes(node_key[:4], "big") % len(RELAY_PORTS)]


@define(eq=False)
class Login:
    """The connection to an SSH host that the user has named."""

    host: SshHost
    _nursery: trio.Nursery
    #: The host without this machine's alias for it, as peers are told.
    public: SshHost = field(init=False)
    #: Why the login or its relay port is missing; empty if nothing is.
    problem: str = CONNECTING
    #: The relay port that is open now.
    port: int | None = None
    #: Set when the first attempt to log in has ended, either way.
    tried: trio.Event = field(factory=trio.Event)
    #: Called after each login and each change of `problem`.
    on_change: Callable[[], None] = lambda: None
    #: Cancelling it ends `run`.
    scope: trio.CancelScope = field(factory=trio.CancelScope)
    _wanted: tuple[int, Accept] | None = None
    _wake: trio.Event = field(factory=trio.Event)
    _master: Program | None = None
    _folder: Path = Path()

    def __attrs_post_init__(self) -> None:
        self.public = self.host

    def has_name(self, name: str) -> bool:
        """Whether *name* is this host's name or its alias."""
        return name.lower() in {self.host.name.lower(), self.public.name.lower()}

    def listen(self, port: int, accept: Accept) -> None:
        """Keep *port* open on the host, and pass each connection to *accept*."""
        if self._wanted is not None:
            return
        self._wanted = port, accept
        self.problem = self.problem or CONNECTING
        self._wake.set()

    async def dial(self, port: int) -> Program:
        """Connect to *port* on the host's loopback interface. Raises DialError."""
        await self.tried.wait()
        if self._master is None:
            raise DialError(f"cannot log in to {self.host}: {self.problem}")
        return await Program.start(self._nursery, self._through_master("-W", f"127.0.0.1:{port}"))

    @property
    def forbids_forwarding(self) -> bool:
        """Whether the host's policy refused the last dial."""
        return self._master is not None and "prohibited" in self._master.error

    async def resolve_alias(self) -> None:
        """Find the host's real name in the user's SSH configuration, without connecting."""
        values = await self._configuration()
        port = int(text) if (text := values.get("port", "")).isdecimal() else 0
        found = SshHost(values.get("hostname", ""), self.host.user, 0 if port == 22 else port)
        self.public = ssh_host(str(found)) or self.host

    async def _configuration(self) -> dict[str, str]:
        """Return the user's options for the host, with names in lower case."""
        with suppress(OSError), trio.move_on_after(LOGIN_S_MAX):
            # Pass -N, or ssh rejects a configuration that forks into the background without a
            # command.
            words = ["ssh", "-G", "-N", *self._destination()]
            done = await trio.run_process(
                words, capture_stdout=True, capture_stderr=True, check=False
            )
            lines = done.stdout.decode(errors="replace").splitlines()
            return dict(line.partition(" ")[::2] for line in lines)
        return {}

    async def run(self) -> None:
        """Log in, and again whenever the login ends, until cancelled."""
        with self.scope:
            await self._keep_logged_in()

    async def _keep_logged_in(self) -> None:
        backoff = Backoff()
        while True:
            began_s = trio.current_time()
            is_refused = False
            try:
                await self._log_in()
            except DialError as error:
                is_refused = isinstance(error, _Refused)
                self._report(str(error))
            except OSError as error:
                self._report(describe(error))
            self.tried.set()
            if trio.current_time() - began_s > LOGIN_S_MAX:
                backoff.reset()
            wait_s = backoff.pause(trio.current_time(), RETRY_S_MIN, RETRY_S_MAX)
            await trio.sleep(REJECTED_RETRY_S if is_refused else wait_s)

    def _report(self, problem: str) -> None:
        if problem != self.problem:
            self.problem = problem
            self.on_change()

    def _destination(self) -> list[str]:
        name, user, port = self.host
        return [*(("-l", user) if user else ()), *(("-p", str(port)) if port else ()), "--", name]

    def _through_master(self, *words: str) -> list[str]:
        # If the master has gone, `ssh` would connect by itself; the proxy command prevents that.
        alone = ("-F", os.devnull, "-o", "ProxyCommand=false")
        return ["ssh", *alone, "-S", str(self._folder / "control"), *words, "--", self.host.name]

    async def _log_in(self) -> None:
        """Hold one login. Raises DialError when it ends."""
        if shutil.which("ssh") is None:
            raise DialError("`ssh` is not installed, or not on the node's PATH")
        options = [word for option in _OPTIONS for word in ("-o", option)]
        # Before OpenSSH 8.7 this option is an error, and `IgnoreUnknown` would replace the user's.
        if "forkafterauthentication" in await self._configuration():
            options += ["-o", "ForkAfterAuthentication=no"]
        # Not in the home or $TMPDIR, which may be too long for a socket's path.
        self._folder = Path(tempfile.mkdtemp(prefix="mesh-ssh-", dir="/tmp"))
        control = self._folder / "control"
        words = ["ssh", "-N", "-T", "-S", str(control), *options, *self._destination()]
        try:
            # A jump host's `ssh` does not inherit BatchMode, and would open a password dialog.
            guarded = [
                "/bin/sh",
                "-c",
                f"export SSH_ASKPASS_REQUIRE=never; {_UNTIL_EOF}",
                "sh",
                *words,
            ]
            async with await Program.start(self._nursery, guarded) as master:
                with trio.move_on_after(LOGIN_S_MAX):
                    while not (control.exists() or master.ended.is_set()):  # noqa: ASYNC110
                        await trio.sleep(_POLL_S)
                if control.exists():
                    await self._hold(master)
                elif not master.ended.is_set():
                    raise DialError(f"the login took over {LOGIN_S_MAX:g} s")
                elif _REFUSAL.search(master.error_output):
                    raise _Refused(master.error)
                raise DialError(master.error)
        finally:
            self._master = None
            self.port = None
            shutil.rmtree(self._folder, ignore_errors=True)

    async def _hold(self, master: Program) -> None:
        """Serve the relay port, if one is wanted, until the login ends."""
        with trio.socket.socket(socket.AF_UNIX) as inbound:
            await inbound.bind(str(self._folder / "in"))
            inbound.listen()
            self._master = master
            self.tried.set()
            async with trio.open_nursery() as nursery:
                listeners = [trio.SocketListener(inbound)]
                nursery.start_soon(trio.serve_listeners, self._accept, listeners)
                nursery.start_soon(self._review, master)
                await master.ended.wait()
                nursery.cancel_scope.cancel()

    async def _accept(self, stream: trio.SocketStream) -> None:
        if self._wanted is not None:
            await self._wanted[1](stream)

    async def _review(self, master: Program) -> None:
        # A cleaner of temporary files may remove the sockets.
        while (self._folder / "control").exists():
            self._wake = trio.Event()
            problem = "" if self._wanted is None else await self._open_port(self._wanted[0])
            if not self._wake.is_set():
                self._report(problem)
            with trio.move_on_after(REVIEW_S):
                await self._wake.wait()
        await master.aclose()

    async def _open_port(self, first: int) -> str:
        """Move to the lowest free port from *first* on, and return the problem if there is none."""
        for port in range(first, self.port or first + PORTS_PER_NODE):
            if await self._request("forward", port):
                if self.port is not None:
                    await self._request("cancel", self.port)
                self.port = port
                break
        last = first + PORTS_PER_NODE - 1
        return "" if self.port else f"the host forbids forwarding, or uses ports {first} to {last}"

    async def _request(self, verb: str, port: int) -> bool:
        forward = f"127.0.0.1:{port}:{self._folder / 'in'}"
        words = self._through_master("-O", verb, "-R", forward)
        with suppress(DialError):
            async with await Program.start(self._nursery, words) as program:
                await program.ended.wait()
                return program.status == 0
        return False
