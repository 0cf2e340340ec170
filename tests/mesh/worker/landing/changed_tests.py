"""Landing a change that edits tests."""

CHECKED, CHANGED = "landed on main, checked", "landed on main, checked with changed tests"


def outcome(member, task):
    shown = member.client.call("show", {"node": task})
    return shown["landing"]["summary"], {flag["code"]: flag["message"] for flag in shown["flags"]}


def approve_held(lander, task):
    """Approve a delivery that must be waiting for a person, and land it; return why it waited."""
    person = lander.client.nodes.client()
    (held,) = person.call("review", {})
    assert held["id"] == task
    person.call("review", {"node": task, "approve": True})
    lander.land()
    return held["held"]


def land(member, script, lander=None, *, approves=False):
    member.do(task := member.client.new("Task"), script)
    (lander or member).land()
    if approves:
        approve_held(lander or member, task)
    return outcome(member, task)
