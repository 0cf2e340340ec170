"""
The agents whose unfinished tasks are in the samples since 0.10.0.

They restart, name their waits, hold a schedule back, or share their swarm by region. The samples
have their steps, so a change to a name or an argument here would change what the tests resume.
"""

import json

import mesh

SWARMS = ("Counters", "Trials", "Digests")
#: The tasks by their titles, with the stages in which they are left.
STAGES = {
    "counting": "waiting",
    "counted": "done",
    "on trial": "waiting",
    "digest": "waiting",
    "translated": "done",
    "untranslated": "ready",
}
AMOUNTS_PER_PART = 2


def counter_agent(effects):
    """Return a handler that books and adds up amounts, until it receives `None`."""

    def handler(task):
        total = task.input or 0
        for _ in range(AMOUNTS_PER_PART):
            if (amount := task.receive(name="amount")) is None:
                return total
            task.step(f"book {amount}", effects.append, amount)
            total += amount
        return task.restart(total)

    return handler


def trial_agent(effects):
    def handler(task):
        task.step("welcome", effects.append, "welcome")
        task.sleep("1s", name="first look")
        plan = task.receive(name="plan")
        card = task.receive(timeout="30d", name="card")
        task.step("charge", effects.append, f"charge {card} for {plan}")

    return handler


def digest_agent(task):
    return task.receive(name="approval")


def leave_unfinished(home):
    """Leave the tasks of `STAGES`, and print their ids and those of their swarms, by title."""
    with mesh.connect(home=home) as m:
        swarms = {title: m.create(title, kind="swarm") for title in SWARMS}
        items = [
            *swarms.values(),
            *_leave_restarts(m, swarms["Counters"]),
            _leave_named_waits(m, swarms["Trials"]),
            _leave_a_held_schedule(m, swarms["Digests"]),
            *_leave_shares(m),
        ]
        print(json.dumps({item.title: item.id for item in items}))


def _leave_restarts(m, swarm):
    """Both tasks have restarted twice, and have booked one amount since."""
    counting, counted = (m.create(title, under=swarm) for title in ("counting", "counted"))
    for task in (counting, counted):
        for amount in range(1, 2 * AMOUNTS_PER_PART + 2):
            m.send(task, amount, key=str(amount))
    m.send(counted, None)
    m.serve(counter_agent([]), under=swarm, until_empty=True, replay=True)
    return counting, counted


def _leave_named_waits(m, swarm):
    """The task has slept and has read one message, and waits for another until a deadline."""
    on_trial = m.create("on trial", under=swarm)
    m.send(on_trial, "pro")
    # `until_empty` would wait for the deadline.
    tasks = iter(m.work(under=swarm, replay=True, renew_retries=True))
    for _ in ("until the sleep", "until the second receive"):
        with next(tasks) as task:
            trial_agent([])(task)
    return on_trial


def _leave_a_held_schedule(m, swarm):
    """The first task waits for a message. The schedule misses a time in each further minute."""
    m.schedule("* * * * *", "digest", key="digest", under=swarm, overlap=False)
    with next(iter(m.work(under=swarm, replay=True))) as task:
        digest_agent(task)
    return task


def _leave_shares(m):
    settings = {"when_apart": "share", "share_by": "region", "region": "eu"}
    swarm = m.create("Translations", kind="swarm", set=settings)
    translated = m.create("translated", under=swarm)
    m.serve(lambda task: "fertig", under=swarm, until_empty=True)
    return swarm, translated, m.create("untranslated", under=swarm, set={"region": "us"})
