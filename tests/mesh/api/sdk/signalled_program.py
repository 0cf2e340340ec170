"""
The program of one cell of the manual's table for SIGTERM.

It prints a word for each event, and waits for files in its folder.
"""

import faulthandler
import logging
import multiprocessing
import os
import signal
import sys
import threading
import time
from pathlib import Path

import anyio

import mesh
from mesh.api.sdk.process import termination

home, under, call, thread, column, style = sys.argv[1:]
GRACE_S = 0 if "grace=0" in call else 600
previous = None
begun = []


def say(word):
    os.write(1, f"{word}\n".encode())


def wait_for(name):
    while not Path(name).exists():
        time.sleep(0.02)


def own_handler(number, frame):
    say("handler")
    if column == "Chained" and callable(previous):
        previous(number, frame)


def end_children():
    codes = set()
    for _ in range(10):
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[5])
        child.start()
        child.terminate()
        child.join()
        codes.add(child.exitcode)
    say("die" if codes == {-signal.SIGTERM} else f"children {codes}")


def do_task(_task=None):
    begun.append(True)
    if len(begun) > 1:
        say("again")
        wait_for("never")
    if column == "A fork":
        end_children()
    say("ready")
    wait_for("finish")


def loop(m):
    if "serve" in call:
        m.serve(do_task, under=under, grace=GRACE_S)
    elif "work" in call:
        for task in m.work(under=under):
            with task:
                do_task()
    else:
        do_task()
        if column == "Chained":
            wait_for("never")
        do_task()


def run_synchronously():
    global previous  # noqa: PLW0603 - the handler reads it
    with mesh.connect(home=home, session=f"agent-{under}") as m:
        if column in {"Later", "Chained"}:
            previous = signal.signal(signal.SIGTERM, own_handler)
        if thread == "Main":
            loop(m)
        else:
            threading.Thread(target=loop, args=[m], daemon=True).start()
            wait_for("never")


async def run_asynchronously():
    async with mesh.connect(home=home, session=f"agent-{under}") as m:
        if "serve" in call:
            await m.serve(do_task, under=under, grace=GRACE_S)
        async for task in m.work(under=under):
            async with task:
                do_task()


def report_warning(record):
    if "to finish" in record.getMessage():
        Path("grace").touch()
    return False


termination.EXIT_S_MAX = 0
logging.getLogger("mesh").addFilter(report_warning)
if column == "Earlier":
    signal.signal(signal.SIGTERM, own_handler)
if column == "In C":
    faulthandler.register(signal.SIGTERM, file=1, all_threads=False)
try:
    if style == "sync":
        run_synchronously()
    else:
        anyio.run(run_asynchronously, backend=style)
except SystemExit:
    say("exit")
    raise
