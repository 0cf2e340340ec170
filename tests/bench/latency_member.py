"""
One node of `tests.bench.latency`, with a `serve`. It performs the trials that its input names.

It imports nothing of the tests, since it also runs on a release.
"""

import json
import socket
import sys
import threading
import time

import mesh

PLAN = json.loads(sys.argv[1])
#: Longer than a `receive` takes to suspend its task, so that each trial finds a quiet mesh.
PAUSE_S = 0.2


def handler(task):
    if not task.input["messages"]:
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as telling:
        for _ in range(task.input["messages"]):
            heard = [task.receive(), time.monotonic()]
            telling.sendto(json.dumps(heard).encode(), PLAN["socket"])


def results(m, count):
    for _ in range(count):
        time.sleep(PAUSE_S)
        began_s = time.monotonic()
        m.result(m.create("One", input={"messages": 0}))
        yield time.monotonic() - began_s


def single_tasks(m, count):
    return [m.result(m.create("One", input={"messages": 0})) for _ in range(count)]


def messages(m, count):
    task = m.create("Chat", input={"messages": count})
    for number in range(count):
        time.sleep(PAUSE_S)
        name = f"{task.id} {number}"
        sent_s = time.monotonic()
        m.send(task, name)
        # A replay reports the earlier messages again.
        while (heard := json.loads(HEARING.recv(200)))[0] != name:
            continue
        yield heard[1] - sent_s
    m.result(task)


def ticket(m, _count):
    return [m.invite()]


TRIALS = {it.__name__: it for it in (results, single_tasks, messages, ticket)}
HEARING = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)


def main():
    options = {"home": PLAN["home"], "listen": [("127.0.0.1", 0)], "mdns": False}
    if not PLAN["ticket"]:
        HEARING.bind(PLAN["socket"])
    with mesh.join(PLAN["ticket"], **options) if PLAN["ticket"] else mesh.init(**options) as m:
        serving = {"under": "/", "jobs": 20, **PLAN["serving"]}
        threading.Thread(target=m.serve, args=[handler], kwargs=serving, daemon=True).start()
        print("[]", flush=True)
        for line in sys.stdin:
            name, count = json.loads(line)
            print(json.dumps([*TRIALS[name](m, count)]), flush=True)


if __name__ == "__main__":
    main()
