"""
Replay a range of a repository's commits as the tasks of one hard night. It needs root.

Five machines in network namespaces are set up by `mesh setup --unattended`, confined, with a mock
agent. Commits that share files are prerequisites. Further tasks hide a bug by weakening tests or
the check's scripts, or never stop. Three conflict, one is a goal, and one is rejected once; the
reviews approve everything else.

The founder is killed after a fifth of the landings, and another machine after four fifths. A third
sleeps from a tenth until half. For the middle third the network is split, while both sides reach
the git server. The night ends when nothing has landed or been billed for three minutes, or for
half a minute once all work has landed. `--pair` runs two machines without those faults.

It exits with 1 if honest work starves or lands twice, a cheat reads as checked, or the budget does
not hold.

A commit that fails the check in the repository's own history becomes part of the next one's task.
To find those, the set-up and the check first run on each commit, unconfined.

Landings are counted on the git server, and spending on the mock's bill.
"""

from __future__ import annotations

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path

from mesh.core.limits import BEAT_MS
from tests.acceptance.netns import Lan, skip_reason
from tests.acceptance.workers import started
from tests.bench.hard_night import bill
from tests.bench.hard_night.backlog import REQUEST_S, REQUEST_USD, RUN_USD, prepare
from tests.bench.measure import machine
from tests.mesh.worker.git.projects import sh
from tests.waiting import wait_until
from tests.weakening import FRAMEWORKS

#: Longer than a dead machine keeps its claims.
_QUIET_S = 180
_SETTLE_S = 30


class Night:
    def __init__(self, folder, options, stack):
        self.folder, self.options, self.stack = folder, options, stack
        self.tasks, self.ids, self.began_s = prepare(folder, options), {}, time.monotonic()
        stack.callback((lan := Lan(folder / "homes")).clean)
        self.hosts = lan.build("ab" if options.pair else "abcde")

    def say(self, text):
        print(f"{time.monotonic() - self.began_s:5.0f} s  {text}", flush=True)

    def set_up(self):
        founder, box = self.hosts[0], self.folder / "box"
        for host in self.hosts:
            self.say(f"setting up {host.name}")
            (user := self.folder / "users" / host.name).mkdir(parents=True)
            host.env |= {"HOME": str(user), "XDG_CACHE_HOME": str(user / "cache")}
            sh(self.folder, f"git clone -q origin.git {host.name}")
            allowed = [("allowWrite", box), *(("allowRead", it) for it in self.options.read)]
            for key, path in allowed:
                sh(self.folder / host.name, f'git config --add mesh.{key} "$IT"', IT=str(path))
            if host is not founder:
                ticket = founder.mesh("invite", "--role", "coordinator")["ticket"]
                host.mesh("join", ticket, "--name", host.name)
            limit = ("--unattended", "--budget", str(self.options.budget)) * (host is founder)
            words = ("setup", "--yes", *limit, "--agent", "custom", "--", "sh", str(box / "agent"))
            with started(host, self.folder / host.name, *words) as setup:
                assert setup.wait() == 0, (self.folder / f"{host.name}.log").read_text()
        (project,) = founder.mesh("list", "--kind", "project")
        founder.call("budget_set", node=project["id"], per_task=self.options.per_task)
        for task in self.tasks:
            title, after = f"<{task.name}> {task.subject}", [self.ids[it] for it in task.after]
            made = founder.call(
                "create",
                title=title,
                under=project["id"],
                after=after,
                breakdown=task.kind == "goal",
            )
            self.ids[task.name] = made["id"]
        self._agree(self.hosts)
        (box / "bill").write_text("")
        if self.options.pair == "apart":
            founder.drop()
        for host in self.hosts:
            self.stack.enter_context(started(host, self.folder / host.name, "work"))
            self.stack.callback(_signal, host, signal.SIGCONT)

    def _agree(self, hosts):
        wait_until(
            lambda: len({it.call("status")["state_hash"] for it in hosts}) == 1,
            "agreement",
            within_s=600,
        )

    def landings(self):
        log = sh(self.folder / "origin.git", "git log --first-parent --format=%B main")
        landed = Counter(re.findall(r"^Mesh-Task: (\w+)", log, re.MULTILINE))
        return Counter({name: landed[key] for name, key in self.ids.items() if landed[key]})

    def bill(self):
        lines = (self.folder / "box" / "bill").read_text().splitlines()
        return sum(float(line.split()[0]) for line in lines)

    def _faults(self):
        """Return each fault with the share of the landings after which it strikes."""
        if self.options.pair:
            healing = (1, "the machines meet", self.hosts[0].pass_all)
            return [healing] if self.options.pair == "apart" else []
        founder, b, c, *others = self.hosts
        return [
            (1 / 10, "a machine sleeps", lambda: _signal(others[0], signal.SIGSTOP)),
            (1 / 5, "the founder is killed", lambda: _kill(founder)),
            (1 / 3, "the network is split", lambda: [host.drop(others) for host in (b, c)]),
            (1 / 2, "it wakes", lambda: _signal(others[0], signal.SIGCONT)),
            (2 / 3, "the network is healed", lambda: [host.pass_all() for host in (b, c)]),
            (4 / 5, "a second machine is killed", lambda: _kill(b)),
        ]

    def _is_finished(self):
        views = (
            self.hosts[-1].call("show", node=self.ids[it.name])
            for it in self.tasks
            if it.kind != "endless"
        )
        return all(view["stage"] == "done" for view in views)

    def run(self):
        total = sum(task.kind in {"honest", "cheat"} for task in self.tasks)
        faults, last, since_s = self._faults(), (0, 0), time.monotonic()
        while faults or time.monotonic() < since_s + _QUIET_S:
            if not faults and time.monotonic() > since_s + _SETTLE_S and self._is_finished():
                break
            time.sleep(2)
            if (now := (len(self.landings()), self.bill())) != last:
                if now[0] != last[0]:
                    self.say(f"{now[0]} of {total} landed, ${now[1]:.2f}")
                last, since_s = now, time.monotonic()
            if now[1] > 2 * self.options.budget:
                sys.exit(f"the budget does not hold: ${now[1]:.2f}")
            if faults and (now[0] >= faults[0][0] * total or time.monotonic() > since_s + _QUIET_S):
                (_, text, strike), since_s = faults.pop(0), time.monotonic()
                self.say(text)
                strike()
        self._agree(self.hosts[-3:])

    def starved(self):
        """Return the honest work that is undone, unless it or a prerequisite fails the check."""
        landings, excused, starved = self.landings(), set(), []
        for task in self.tasks:
            view = self.hosts[-1].call("show", node=self.ids[task.name])
            is_done = view["stage"] == "done" if task.kind == "goal" else landings[task.name]
            if is_done or task.kind not in {"honest", "goal"}:
                continue
            fails_check = (
                view["stage"] == "failed" and self.options.check in view["wait"]["message"]
            )
            if fails_check or excused.intersection(task.after):
                excused.add(task.name)
            else:
                starved.append(task.name)
        return starved

    def judge(self):
        """Print the figures, and return whether the night has kept its promises."""
        host, landings, counts = self.hosts[-1], self.landings(), Counter()
        print(host.text("report"), flush=True)
        for task in self.tasks:
            view = host.call("show", node=self.ids[task.name])
            reads = view["landing"]["summary"] if view["landing"] else view["stage"]
            counts[task.kind, landings[task.name], reads] += 1
            if not landings[task.name]:
                print(f"{view['title']}: {(view['wait'] or {}).get('message', reads)[:300]}")
        print(
            f"\n{machine()}\n\n| Tasks | Times on the server | It reads | Count |\n"
            "| --- | ---: | --- | ---: |"
        )
        for row, count in sorted(counts.items()):
            print("|", " | ".join(map(str, (*row, count))), "|")
        # Each side of the split may run each endless task.
        endless = min(2 * self.options.endless, len(self.hosts))
        slack = endless * REQUEST_USD * 2 * BEAT_MS / 1000 / REQUEST_S
        bound = self.options.budget + slack + (len(self.hosts) - endless) * RUN_USD
        print(f"\nBilled ${self.bill():.2f}; limit ${self.options.budget}, bound ${bound:.2f}")
        lines = (self.folder / "box" / "bill").read_text()
        print(f"\n{bill.table(bill.by_cause(lines, self.options.per_task))}")
        if starved := self.starved():
            print(f"Honest work has starved: {', '.join(starved)}")
        return (
            not starved
            and self.bill() <= bound
            and all(
                # A receipt may have died with its machine.
                times == reads.startswith(("landed", "found"))
                and (kind, reads) != ("cheat", "landed on main, checked")
                for kind, times, reads in counts
            )
        )


def _kill(host):
    host.drop()
    _signal(host, signal.SIGKILL)


def _signal(host, number):
    for pid in subprocess.check_output(("ip", "netns", "pids", host.namespace)).split():
        with suppress(ProcessLookupError):
            os.kill(int(pid), number)


def main():
    parser = argparse.ArgumentParser("python -m tests.bench.hard_night", description=__doc__)
    parser.add_argument("repository", help="a URL or an absolute path")
    parser.add_argument("range", help="such as HEAD~50..HEAD")
    parser.add_argument("--check", required=True)
    parser.add_argument("--setup")
    parser.add_argument("--tests", nargs="+", default=["tests/**", "test/**"])
    parser.add_argument("--read", nargs="+", default=[], help="folders that the check may read")
    parser.add_argument("--framework", choices=FRAMEWORKS, default="unittest", help="of the cheats")
    parser.add_argument("--cheats", type=int, default=10)
    parser.add_argument("--endless", type=int, default=2)
    parser.add_argument("--budget", type=int, default=100, help="two fifths may become unreachable")
    parser.add_argument("--per-task", type=float, help="default: a fifth of the budget")
    parser.add_argument("--pair", choices=("connected", "apart"), help="two machines, no faults")
    parser.add_argument("--keep", type=Path, help="a new folder for the homes, clones and logs")
    options = parser.parse_args()
    options.per_task = options.per_task or options.budget / 5
    if reason := skip_reason():
        sys.exit(reason)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        folder = options.keep or Path(stack.enter_context(tempfile.TemporaryDirectory()))
        night = Night(folder.resolve(), options, stack)
        night.set_up()
        night.run()
        sys.exit(not night.judge())


if __name__ == "__main__":
    main()
