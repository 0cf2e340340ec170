"""Landing a change that edits tests."""

CHECKED, CHANGED = "landed on main, checked", "landed on main, checked with changed tests"


def outcome(member, task):
    shown = member.client.call("show", {"node": task})
    return shown["landing"]["summary"], {flag["code"]: flag["message"] for flag in shown["flags"]}


def land(member, script, lander=None):
    member.do(task := member.client.new("Task"), script)
    (lander or member).land()
    return outcome(member, task)
