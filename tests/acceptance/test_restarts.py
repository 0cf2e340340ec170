"""One of three busy nodes is stopped, killed and restarted, and the handlers count their calls."""

import random
import signal
import subprocess
import sys
import threading
from collections import defaultdict
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

import mesh
from tests.ports import free_port
from tests.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.integration]
WORKER = Path(__file__).with_name("refund_worker.py")
STEPS = ("quote", "pay", "notify")
RESTARTS = 50
OPEN_MAX = 24


def ledger_of(folder):
    path = folder / "ledger"
    lines = path.read_text().split("\n")[:-1] if path.exists() else []
    return [(int(pid), *words) for pid, *words in map(str.split, lines)]


def count(folder, pid, event):
    return sum(line[:2] == (pid, event) for line in ledger_of(folder))


def unexplained_repeats(ledger, killed):
    """Return the calls after which a step was called again, although no kill had cut them off."""
    stored = {(pid, *step) for pid, event, *step in ledger if event == "stored"}
    callers = defaultdict(list)
    for pid, event, *step in ledger:
        if event == "called":
            callers[tuple(step)].append(pid)
    return [
        (pid, *step)
        for step, pids in callers.items()
        for pid in pids[:-1]
        if pid not in killed or (pid, *step) in stored
    ]


def say_yes(home, is_over):
    with mesh.connect(home=home, session="person") as person:
        while not is_over.wait(0.1):
            for question in person.questions():
                with suppress(mesh.Conflict, mesh.Precondition):
                    person.answer(question, "yes")


def keep_busy(m, orders, is_enough):
    while not is_enough.wait(0.1):
        backlog = m.backlog(under="/Refunds")
        for _ in range(OPEN_MAX - sum(backlog.values())):
            orders.append(m.create("Order", under="/Refunds", input=len(orders)))


def test_only_steps_that_were_under_way_at_a_kill_run_twice(tmp_path):
    draw = random.Random(1)
    ports = {name: free_port() for name in ("office", "a", "b", "victim")}
    orders, killed = [], set()
    is_enough, is_over = threading.Event(), threading.Event()
    address = [("127.0.0.1", ports["office"])]
    with ExitStack() as stack:
        m = stack.enter_context(mesh.init(home=tmp_path / "office", listen=address, mdns=False))
        m.create("Refunds", kind="swarm")
        tickets = {name: m.invite() for name in ("a", "b", "victim")}

        def start(name):
            peers = [port for other, port in ports.items() if other != name]
            words = [sys.executable, WORKER, tmp_path, name, ports[name], tickets[name], *peers]
            process = stack.enter_context(subprocess.Popen([*map(str, words)]))
            stack.callback(process.kill)
            return process

        victim = [start(name) for name in tickets][-1]
        person = threading.Thread(target=say_yes, args=(tmp_path / "office", is_over))
        shop = threading.Thread(target=keep_busy, args=(m, orders, is_enough))
        for thread, end in (person, is_over), (shop, is_enough):
            thread.start()
            stack.callback(thread.join)
            stack.callback(end.set)
        for restart in range(RESTARTS):
            calls = draw.randint(1, 8)
            wait_until(lambda: count(tmp_path, victim.pid, "called") >= calls, within_s=120)  # noqa: B023
            if restart % 2:
                killed.add(victim.pid)
            victim.send_signal(signal.SIGKILL if restart % 2 else signal.SIGTERM)
            victim.wait(60)
            victim = start("victim")
        is_enough.set()
        shop.join()
        for order in orders:
            m.result(order, timeout_s=180)
    ledger = ledger_of(tmp_path)
    called = [tuple(step) for _, event, *step in ledger if event == "called"]
    print(f"{len(orders)} orders, {len(called) - len(set(called))} repeated calls")
    assert set(called) == {(str(order), step) for order in range(len(orders)) for step in STEPS}
    assert unexplained_repeats(ledger, killed) == []


@pytest.mark.parametrize(("killed", "is_stored"), [(set(), False), ({1}, True)])
def test_repeat_without_a_kill_or_of_a_stored_step_is_found(killed, is_stored):
    stored = [(1, "stored", "7", "pay")] if is_stored else []
    ledger = [(1, "called", "7", "pay"), *stored, (2, "called", "7", "pay")]
    assert unexplained_repeats(ledger, killed) == [(1, "7", "pay")]
