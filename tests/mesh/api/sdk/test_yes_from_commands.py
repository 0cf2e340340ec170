"""What a handler starts cannot say yes; the same command can, once no task runs."""

import subprocess
import sys

import pytest

import mesh

ANSWER = """
import sys, mesh
with mesh.connect(home=sys.argv[1]) as m:
    try:
        m.answer(m.questions()[0], "yes")
    except mesh.Denied as error:
        print(error)
"""
SERVE = """
import subprocess, sys, mesh
with mesh.connect(home=sys.argv[1], session="named") as m:
    assist = lambda _: subprocess.check_output(sys.argv[2:], text=True)
    m.serve(assist, under="/Chores", until_empty=True)
"""


@pytest.mark.full
@pytest.mark.parametrize("has_own_node", [True, False])
def test_a_handlers_shell_tool_cannot_say_yes(tmp_path, has_own_node):
    paid = []
    home = str(tmp_path / "hub")
    # The shell stays between the handler and the command.
    tool = ["sh", "-c", '"$@"; true', "sh", sys.executable, "-c", ANSWER, home]

    def refund(task):
        if task.confirm("Refund $5000?"):
            paid.append(5000)

    def assist(_):
        return subprocess.check_output(tool, text=True)

    with mesh.init(home=home, mdns=False, listen=[("127.0.0.1", 0)]) as m:
        m.create("Order 17", under=m.create("Refunds", kind="swarm"))
        chore = m.create("Help", under=m.create("Chores", kind="swarm"))
        m.serve(refund, under="/Refunds", until_empty=True)
        if has_own_node:
            m.serve(assist, under="/Chores", until_empty=True)
        else:
            subprocess.run([sys.executable, "-c", SERVE, home, *tool], check=True)
        assert "only a person can confirm" in m.result(chore)
        m.serve(refund, under="/Refunds", until_empty=True)
        assert not paid
        assert subprocess.check_output(tool, text=True) == ""
        m.serve(refund, under="/Refunds", until_empty=True)
        assert paid == [5000]
