"""A machine of the lab: a small disk, and the processes that a supervisor keeps running on it."""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import shutil
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from mesh.node import holding
from tests.acceptance.machine import REPOSITORY
from tests.acceptance.netns import run
from tests.judging.ledger import Ledger
from tests.soak.lab import RESTART_DELAY_S, Host
from tests.soak.program import LINE_BYTES_MAX, READY
from tests.soak.service import COMMANDS, JOBS, REGIONS, CallFailed, becomes_true

#: It is in memory, and only the soak's own mount namespace has it.
SCRATCH = Path("/run/soak")
DISK_SIZE = "1g"
STOP_S_MAX = 90
#: The host with a Python worker that shares its node, and the host with `mesh work`.
PYTHON_WORKER_HOST = "h2"
COMMAND_WORKER_HOST = "h5"
WORKER_HOSTS = (PYTHON_WORKER_HOST, COMMAND_WORKER_HOST)


async def start_module(
    prefix: Sequence[str], home: Path, *words: Any, product: Path = REPOSITORY, **streams: Any
) -> Process:
    """Run `python -m` with *words* in the network namespace that *prefix* enters."""
    environment = {
        "PATH": os.environ["PATH"],
        # An exported release has no `tests`, so it takes those of the repository.
        "PYTHONPATH": f"{product}:{REPOSITORY}",
        "HOME": str(SCRATCH),
        "TMPDIR": str(SCRATCH),
        "MESH_HOME": str(home),
        holding.VARIABLE: os.environ.get(holding.VARIABLE, ""),
    }
    command = (*prefix, sys.executable, "-m", *map(str, words))
    return await asyncio.create_subprocess_exec(
        *command, env=environment, cwd=SCRATCH, limit=LINE_BYTES_MAX, **streams
    )


class Supervised:
    """A process that is started again whenever it ends. Each start is a new *life*."""

    def __init__(self, host: ProcessHost, name: str) -> None:
        self.host = host
        self.name = name
        self.lives = 0
        self.is_wanted = False
        self.process: Process | None = None
        self._supervisor: asyncio.Task[None] | None = None

    @property
    def life(self) -> str:
        return f"{self.name}.{self.lives}"

    def start(self) -> None:
        if not self.is_wanted:
            self.is_wanted = True
            self._supervisor = asyncio.create_task(self._supervise())

    async def stop(self, number: int = signal.SIGKILL) -> None:
        if self._supervisor is None:
            return
        self.is_wanted = False
        self.send_signal(number)
        if not await becomes_true(self._supervisor.done, STOP_S_MAX):
            self.host.note("hung", life=self.life)
            self.send_signal(signal.SIGKILL)
        await self._supervisor

    def send_signal(self, number: int) -> None:
        if self.process:
            with suppress(ProcessLookupError):
                self.process.send_signal(number)

    async def launch(self) -> Process:
        raise NotImplementedError

    async def attend(self) -> None:
        """Return once the process has ended."""
        await self.process.wait()

    def log_of(self, life: int) -> Path:
        return self.host.out / f"{self.name}.{life}.log"

    async def _supervise(self) -> None:
        while self.is_wanted:
            self.lives += 1
            self.process = await self.launch()
            self.host.note("born", life=self.life)
            if not self.is_wanted:
                self.send_signal(signal.SIGKILL)
            await self.attend()
            self.host.note(
                "died",
                life=self.life,
                code=self.process.returncode,
                was_ordered=not self.is_wanted,
                last_words=self.log_of(self.lives).read_text()[-500:],
            )
            await becomes_true(lambda: not self.is_wanted, RESTART_DELAY_S)


class NodeProgram(Supervised):
    """The program that has the host's node, and takes the users' calls."""

    def __init__(self, host: ProcessHost) -> None:
        super().__init__(host, host.name)
        self.is_ready = False
        self.standby: Process | None = None
        self._numbers = itertools.count(READY + 1)
        self._replies: dict[int, asyncio.Future[dict[str, Any]]] = {}

    async def prepare(self) -> None:
        """Load the next life's program."""
        if self.standby is None:
            self.standby = await self._load(self.lives + 1)

    async def drop_standby(self) -> None:
        if self.standby and self.standby.returncode is None:
            self.standby.kill()
            await self.standby.wait()

    async def _load(self, life: int) -> Process:
        with self.log_of(life).open("w") as log:
            return await self.host.start_module(
                self.host.module, stdin=PIPE, stdout=PIPE, stderr=log
            )

    async def launch(self) -> Process:
        host = self.host
        process = self.standby or await self._load(self.lives)
        self.standby = None
        node = {
            "home": str(host.home),
            "name": host.node_name,
            "region": REGIONS[host.name],
            "timeout_s": 60,
            **host.node_options,
        }
        _write_line(process, {**host.settings(self.life), "node": node, "ticket": host.ticket})
        return process

    async def attend(self) -> None:
        while line := await self.process.stdout.readline():
            # A kill can cut the last line.
            if line.endswith(b"\n"):
                await self._take_reply(json.loads(line))
        await self.process.wait()
        self.is_ready = False
        for reply in self._replies.values():
            if not reply.done():
                reply.set_result({"error": "Lost", "message": "the program has died"})
        # A worker ends with its node. One that has been told to stop gets the time to do so.
        if self.host.worker and self.host.worker.is_wanted:
            await self.host.worker.stop()

    async def _take_reply(self, reply: dict[str, Any]) -> None:
        if reply["id"] == READY:
            self.is_ready = True
            self.host.ticket = None
            self.host.note("ready", life=self.life)
            if self.host.worker and self.is_wanted:
                self.host.worker.start()
            await self.prepare()
        elif (awaited := self._replies.get(reply["id"])) and not awaited.done():
            awaited.set_result(reply)

    async def request(self, call: dict[str, Any], wait_s: float) -> dict[str, Any]:
        number = next(self._numbers)
        self._replies[number] = asyncio.get_running_loop().create_future()
        _write_line(self.process, {"id": number, **call})
        try:
            return await asyncio.wait_for(self._replies[number], wait_s)
        except TimeoutError:
            return {"error": "Lost", "message": "no reply"}
        finally:
            del self._replies[number]


class PythonWorker(Supervised):
    """A second program with the same handlers, which shares the host's node."""

    async def launch(self) -> Process:
        with self.log_of(self.lives).open("w") as log:
            process = await self.host.start_module(
                "tests.soak.program", stdin=PIPE, stdout=DEVNULL, stderr=log
            )
        _write_line(process, self.host.settings(self.life))
        return process


class CommandWorker(Supervised):
    async def launch(self) -> Process:
        host = self.host
        command = (sys.executable, "-m", "tests.soak.command", host.out, host.name, self.life)
        words = ("cli", "work", "--under", COMMANDS, "--jobs", JOBS, "--", *command)
        with self.log_of(self.lives).open("w") as log:
            return await host.start_module(*words, stdin=DEVNULL, stdout=log, stderr=log)


def _write_line(process: Process, value: dict[str, Any]) -> None:
    process.stdin.write(json.dumps(value).encode() + b"\n")


class ProcessHost(Host):
    #: The program that has the node.
    module = "tests.soak.program"

    def __init__(self, name: str, prefix: Sequence[str], ledger: Ledger, product: Path) -> None:
        self.disk = SCRATCH / name
        super().__init__(name, self.disk / "home", ledger)
        self._prefix = prefix
        self._product = product
        self._filler = self.disk / "filler"
        self.node_name = name
        self.node_options: dict[str, Any] = {}
        self.ticket: str | None = None
        self.clock_offset_s = 0
        self.is_frozen = False
        self.program = NodeProgram(self)
        self.worker: Supervised | None = None
        if name == PYTHON_WORKER_HOST:
            self.worker = PythonWorker(self, f"{name}-python")
        elif name == COMMAND_WORKER_HOST:
            self.worker = CommandWorker(self, f"{name}-work")
        self.disk.mkdir(parents=True)
        run("mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "tmpfs", str(self.disk))

    @property
    def life(self) -> str:
        return self.program.life

    @property
    def is_wanted(self) -> bool:
        return self.program.is_wanted

    @property
    def is_up(self) -> bool:
        return self.program.is_ready and self.program.is_wanted and not self.is_frozen

    @property
    def processes(self) -> list[Supervised]:
        return [self.program, self.worker] if self.worker else [self.program]

    def settings(self, life: str) -> dict[str, Any]:
        return {
            "out": str(self.out),
            "host": self.name,
            "life": life,
            "clock_offset_s": self.clock_offset_s,
        }

    async def start_module(self, *words: Any, **streams: Any) -> Process:
        return await start_module(self._prefix, self.home, *words, product=self._product, **streams)

    async def start(self, wait_s: float = 90) -> None:
        self.program.start()
        await becomes_true(lambda: self.program.is_ready, wait_s)

    async def stop(self, number: int = signal.SIGKILL) -> None:
        """Signal all processes at once, as the end of a pod does."""
        await asyncio.gather(*(process.stop(number) for process in self.processes))

    def freeze(self) -> None:
        self.is_frozen = True
        for process in self.processes:
            process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        for process in self.processes:
            process.send_signal(signal.SIGCONT)
        self.is_frozen = False

    async def shift_clock(self, offset_s: int) -> None:
        self.clock_offset_s = offset_s
        with suppress(CallFailed):
            await self.call("shift_clock", offset_s)

    def fill_disk(self) -> None:
        if not self._filler.exists():
            self._resize_disk(shutil.disk_usage(self.disk).used + (8 << 20))
        with suppress(OSError), self._filler.open("ab", buffering=0) as file:
            file.write(bytes(16 << 20))

    def free_disk(self) -> None:
        self._filler.unlink(missing_ok=True)
        self._resize_disk(DISK_SIZE)

    def _resize_disk(self, size: int | str) -> None:
        run("mount", "-o", f"remount,size={size}", str(self.disk))

    async def take_snapshot(self, target: Path) -> None:
        self.freeze()
        await asyncio.sleep(0.2)
        shutil.rmtree(target, ignore_errors=True)
        run("cp", "-a", str(self.home), str(target))
        self.thaw()
        # A socket cannot be moved to another file system.
        run("find", str(target), "-type", "s", "-delete")

    def resources(self) -> dict[str, dict[str, float]]:
        found = {}
        for supervised in self.processes:
            if supervised.process and supervised.process.returncode is None:
                # The process may end meanwhile.
                with suppress(OSError, KeyError):
                    found[supervised.life] = _resources(supervised.process.pid)
        return found

    async def request(self, call: dict[str, Any], wait_s: float) -> dict[str, Any]:
        if not self.program.is_ready:
            return {"error": "Lost", "message": "the program is not running"}
        return await self.program.request(call, wait_s)

    async def run_command(self, words: Sequence[str]) -> tuple[int, dict[str, Any]]:
        process = await self.start_module("cli", *words, stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL)
        output, _ = await process.communicate()
        return process.returncode, json.loads(output) if output.strip() else {}


def _resources(pid: int) -> dict[str, float]:
    folder = Path(f"/proc/{pid}")
    status = dict(line.split(":", 1) for line in (folder / "status").read_text().splitlines())
    return {
        "mib": int(status["VmRSS"].split()[0]) // 1024,
        "threads": int(status["Threads"]),
        "files": len(list((folder / "fd").iterdir())),
        "load": os.getloadavg()[0],
    }
