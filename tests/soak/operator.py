"""The person who does what the manual asks after a fault, and notes each such action."""

from __future__ import annotations

import asyncio
import signal
from contextlib import suppress
from typing import Any

from mesh.core.status_texts import DIVERGED
from tests.judging.history import History
from tests.judging.ledger import read_ledger
from tests.soak.lab import Host, Lab
from tests.soak.service import CORE, VAULT, CallFailed
from tests.soak.workload import SERVED

#: A restored node that gives this reason needs no repair.
WAITS_FOR_PEERS = "before it writes again it waits"


class Operator:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._revoked: list[str] = []

    async def watch(self) -> None:
        dice = self.lab.dice("operator")
        while True:
            await asyncio.sleep(10)
            host = await self.lab.client(dice)
            with suppress(CallFailed):
                await self.look_at_health(host, "health")
                await self._release_exclusive_tasks(host)
                await self._look_up_payments(host)
            is_free = host.name in CORE and not host.lock.locked()
            if is_free and await self._needs_repair(host):
                self.lab.spawn(self._mend_later(host))

    async def look_at_health(self, host: Host, event: str) -> None:
        checks = await host.call("ask", "health", wait_s=20)
        problems = [
            (check["check"], problem["found"]) for check in checks for problem in check["problems"]
        ]
        host.note(event, life=host.life, problems=problems)

    async def status(self, host: Host) -> dict[str, Any]:
        with suppress(CallFailed):
            return await host.call("ask", "status")
        if not host.is_wanted:
            return {}
        return (await host.mesh("status")).get("data", {})

    async def revoke(self, node_id: str) -> None:
        self._revoked.append(node_id)
        for _ in range(30):
            if "data" in await self.lab.founder.mesh("revoke", node_id, "--yes"):
                return
            await asyncio.sleep(10)

    async def repeat_lost_revocations(self) -> None:
        """A restore of the founder loses a revocation that had reached no peer."""
        founder = self.lab.founder
        faults = History(read_ledger(self.lab.out)).faults
        if any(fault.kind == "restore" and founder.name in fault.hosts for fault in faults):
            for node_id in self._revoked:
                await founder.mesh("revoke", node_id, "--yes")

    async def retire(self, host: Host) -> None:
        await host.stop(signal.SIGTERM)
        await host.mesh("up")
        host.save_log()
        for _ in range(8):
            if "data" in await host.mesh("leave", "--yes"):
                return
            await asyncio.sleep(5)
        host.note("by_hand", action="give up on mesh leave")
        await host.mesh("down")

    async def mend(self, host: Host) -> None:
        """Follow "Restored or copied homes" in the page on troubleshooting."""
        if await self._is_forked(host) or await self._has_diverged(host):
            await self._replace_keys([host])
        elif await self._needs_repair(host):
            await self._repair(host)

    async def part_twins(self, host: Host, twin: Host) -> None:
        if await self._is_forked(host):
            await self._replace_keys([host, twin])
            await self.retire(twin)
        else:
            await twin.stop(signal.SIGTERM)
            await self.mend(host)
        twin.remove_home()

    async def _mend_later(self, host: Host) -> None:
        async with host.lock:
            with self.lab.fault("repair", [host.name]):
                await self.mend(host)

    async def _needs_repair(self, host: Host) -> bool:
        reason = (await self.status(host)).get("blocked")
        if reason:
            host.note("blocked", why=reason)
        return bool(reason) and WAITS_FOR_PEERS not in reason

    async def _is_forked(self, host: Host) -> bool:
        statuses = await asyncio.gather(*map(self.status, [host, *self.lab.running_hosts()]))
        forks = [fork for status in statuses for fork in status.get("forks", [])]
        return any(fork["node_id"] == host.node_id for fork in forks)

    async def _has_diverged(self, host: Host) -> bool:
        return DIVERGED in ((await self.status(host)).get("blocked") or "")

    async def _repair(self, host: Host, *options: str) -> None:
        await host.stop(signal.SIGTERM)
        host.note("by_hand", action="replace the key" if options else "repair the home")
        await host.mesh("doctor", "--repair", *options)
        await host.start(wait_s=30)

    async def _replace_keys(self, copies: list[Host]) -> None:
        old_key = copies[0].node_id
        for copy in copies:
            await copy.stop(signal.SIGTERM)
        for copy in copies:
            await self._repair(copy, "--ticket", await self.lab.ask_founder("invite"))
            await self.lab.enrol(copy)
        for copy in copies:
            await self._wait_for_stranded_writes(copy)
        copies[0].note("by_hand", action="revoke the old key")
        await self.revoke(old_key)

    async def _wait_for_stranded_writes(self, host: Host) -> None:
        for _ in range(18):
            stranded = (await self.status(host)).get("stranded")
            if not stranded or not stranded["entries"]:
                return
            host.note("stranded", **stranded)
            await asyncio.sleep(10)

    async def _release_exclusive_tasks(self, host: Host) -> None:
        """Let an interrupted exclusive task run again, once the ledger shows that it has ended."""
        for question in await host.call("questions", under=VAULT, wait_s=10):
            key = (await host.call("show", question["task"], wait_s=10))["title"]
            if all(run.has_ended for run in History(read_ledger(self.lab.out)).runs[key]):
                action = "answer for an exclusive task"
                host.note("by_hand", action=action, key=key, question=question["text"])
                await host.call("answer", question, "repeat", wait_s=10)

    async def _look_up_payments(self, host: Host) -> None:
        """Answer for a step with `once` by the bank's records, when no run can call it any more."""
        for question in await host.call("questions", under=SERVED, wait_s=10):
            key = (await host.call("show", question["task"], wait_s=10))["title"]
            history = History(read_ledger(self.lab.out))
            if all(run.has_ended for run in history.runs[key]):
                word = "no" if history.of(key, "pays") else "yes"
                host.note("answers", key=key, id=question["id"], text=question["text"], word=word)
                await host.call("answer", question, "no" if word == "no" else "repeat", wait_s=10)
