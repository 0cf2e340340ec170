"""The main journey of each worker feature, under the defaults of `mesh setup`."""

from __future__ import annotations

import json
import re

import pytest

from mesh.api.mcp.protocol import TOOLS
from mesh.features.coding_agents.briefing import CONFINED_COMMANDS
from tests.mesh.worker.defaults.shop import PUSH, proposing
from tests.mesh.worker.forge.conftest import stand_in

__all__ = ["stand_in"]
pytestmark = [pytest.mark.netns, pytest.mark.timeout(600)]

#: Its goal needs an unplanned file, a rejected review and a second round.
HARD_GOAL = f"""
plan() {{ {proposing("cart")}; }}
judge() {{ if [ -e total ]; then echo 'MET: both are there'; else {proposing("total")}; fi; }}
review() {{ once review && echo 'REJECT: it has no prices' || echo 'APPROVE: fine'; }}
work() {{
  echo line >> $TITLE
  once pattern && printf 'QUESTION: I need more.\\nFILES: *.csv\\n' && return
  once file && printf 'QUESTION: I need more.\\nFILES: prices.csv\\n' && return
  touch prices.csv; printf 'DONE: written\\nAssumed: prices are in euros\\n'
}}
"""


@pytest.mark.full
def test_the_second_machine_meets_a_goal_while_the_first_is_off(shop):
    assert shop.set_up("--unattended", agent=HARD_GOAL)["unattended"]
    second = shop.add_machine("--role", "coordinator")
    (shop.box / "spec.md").write_text("It has a cart and a total.")
    run = shop.run(
        "--json", "create", "Build a shop", "--breakdown", "--attach", shop.box / "spec.md"
    )
    goal = json.loads(run.stdout)["data"]["id"]
    # On a slow machine the command may give up on a second copy, but then it says so.
    shop.until(lambda: "spec.md" not in run.stderr or second.ok("file", "list", goal)[0]["local"])
    shop.ok("down")
    second.work()
    assert second.ok("show", goal)["judgement"]["verdict"] == "met", shop.runs()
    assert shop.landed() == ["cart", "total"] and "prices.csv" in shop.files()
    assert shop.runs().count("work cart") == 4
    assert not [cause for cause in second.ok("report")["causes"] if cause["count"]]
    report = second.run("report").stdout
    assert "one file each" in report and "prices are in euros" in report
    assert all("`Assumed:`" in shop.prompts(role) for role in ("plan", "work"))


@pytest.mark.full
def test_a_chain_is_reviewed_offline_and_lands_later(shop):
    shop.set_up(file="stack = true")
    shop.new("three", "--after", shop.new("two", "--after", shop.new("one")))
    shop.site.sh("git remote set-url origin http://127.0.0.1:9/shop.git")
    with shop.working():
        shop.until(lambda: sum(run.startswith("review") for run in shop.runs()) == 3)
        shop.site.sh(f"git remote set-url origin {shop.site.origin}")
    shop.work()
    assert shop.landed() == ["one", "two", "three"]
    # Each reviewer saw only its task's own change.
    assert shop.prompts("review").count("+one") == 1


@pytest.mark.full
def test_a_worker_reviews_and_lands_its_own_revert_before_it_exits(shop):
    shop.set_up()
    task = shop.new("feature")
    shop.work()
    assert "feature" in shop.files()
    shop.ok("reopen", task, "--revert")
    shop.ok("cancel", task)
    shop.work()
    assert "feature" not in shop.files()


def _tool(name, **arguments):
    params = {"name": name, "arguments": arguments}
    return json.dumps({"jsonrpc": "2.0", "id": name, "method": "tools/call", "params": params})


@pytest.mark.full
def test_every_command_and_tool_that_a_confined_agent_is_told_of_works(shop):
    commands = [
        re.sub(r"\bID\b", "$ID", re.sub(r"\b(FILE|PATH)\b", "Makefile", it))
        for it in re.findall("`(mesh [^`]+)`", CONFINED_COMMANDS)
    ]
    # A question ends the run.
    commands.sort(key=lambda it: it.startswith("mesh ask"))
    commands[:0] = ["mesh prime", "mesh create later --discovered-from $ID"]
    tools = {
        "prime": {},
        "ready": {},
        "show": {"id": "TASK"},
        "create": {"title": "part"},
        "update": {"id": "TASK", "note": "halfway"},
        "search": {"text": "cart"},
        "remember": {"text": "Prices are in euros"},
    }
    assert {*tools, "finish"} == set(TOOLS)
    (shop.box / "first").write_text("".join(f"{_tool(n, **a)}\n" for n, a in tools.items()))
    (shop.box / "last").write_text(_tool("finish", id="TASK", outcome="done", text="ok") + "\n")
    tried = "\n".join(f"{it} >/dev/null 2>>$BOX/said; echo $? >> $BOX/codes" for it in commands)
    shop.set_up(
        agent=f"""
        tools() {{ sed s/TASK/$ID/ $BOX/$1 | mesh mcp >> $BOX/replies; }}
        work() {{
          touch $TITLE
          if once commands; then tools first; {tried}
          elif [ $TITLE = part ]; then tools last
          elif [ $TITLE = cart ] && once failure; then mesh fail $ID --reason 'Not yet'
          else mesh done $ID --result written; fi
        }}"""
    )
    task = shop.new("cart")
    shop.work()
    codes = dict(zip(commands, (shop.box / "codes").read_text().split(), strict=True))
    assert codes == dict.fromkeys(commands, "0"), (shop.box / "said").read_text()
    shop.ok("answer", task, "Go on")
    shop.work()
    replies = list(map(json.loads, (shop.box / "replies").read_text().splitlines()))
    assert {it["id"] for it in replies if not it["result"].get("isError")} == set(TOOLS), replies
    assert sorted(shop.landed()) == ["Title", "cart", "part"]
    assert [item["title"] for item in shop.ok("review")] == ["later"]


def use_forge(shop, stand_in, monkeypatch):
    monkeypatch.setenv(stand_in.variable, stand_in.token())
    stand_in.git(f"git fetch -q {shop.site.origin} +main:main")
    shop.site.sh(
        f"git remote set-url origin {stand_in.git_url}; git config mesh.forgePoll 0.5; "
        f"git config mesh.forgeUrl {stand_in.url}"
    )


@pytest.mark.slow
def test_a_stack_of_pull_requests_is_reviewed_and_merged(shop, stand_in, monkeypatch):
    use_forge(shop, stand_in, monkeypatch)
    shop.set_up(file="pull-request = true\nstack = true\nopen-stacks = true")
    upper = shop.new("upper", "--after", shop.new("lower"))
    with shop.working():
        shop.until(lambda: len(stand_in.pulls) == 2)
        stand_in.merge(1)
        shop.until(
            lambda: (
                not (shop.ok("show", upper)["pull_request"] or {"stacked_on": 1}).get("stacked_on")
            )
        )
        stand_in.merge(2)
        shop.until(lambda: shop.stage(upper) == "done")
    assert [run.split()[0] for run in shop.runs()] == ["work", "review"] * 2


@pytest.mark.slow
def test_a_broken_target_is_repaired_and_a_failed_check_is_corrected(shop):
    shop.set_up(
        agent="""work() {
          case $TITLE in
            cart) touch cart;; sloppy) touch sloppy; once it && touch bad || rm bad;; *) rm bad;;
          esac; echo 'DONE: written'
        }"""
    )
    shop.new("sloppy")
    shop.work()
    shop.site.sh(f"git pull -q; touch bad; {PUSH}")
    shop.new("cart")
    shop.work()
    # The Makefile names `bad`, so this repair changes the check, which a person must allow.
    (repair,) = shop.ok("review")
    shop.ok("review", repair["id"], "--approve")
    shop.work()
    assert shop.files() & {"bad", "cart", "sloppy"} == {"cart", "sloppy"}, shop.runs()


@pytest.mark.slow
def test_a_conflict_of_two_jobs_goes_back_to_its_agent(shop):
    shop.set_up(
        agent="""work() {
          touch $BOX/$TITLE; until [ -e $BOX/one -a -e $BOX/two ]; do sleep 0.1; done
          once $TITLE && echo $TITLE > shared || echo both > shared; git add shared; echo DONE: ok
        }"""
    )
    tasks = [shop.new("one"), shop.new("two")]
    shop.work("--jobs", "2")
    assert list(map(shop.stage, tasks)) == ["done", "done"]
    assert shop.site.sh("git show main:shared", shop.site.origin) == "both"


@pytest.mark.slow
def test_a_correction_arrives_and_a_protected_file_holds_up_only_its_task(shop):
    shop.set_up(
        "--unattended",
        file='protect = ["deploy"]',
        agent="""work() {
          [ $TITLE = cart ] && once it && sleep 600
          echo "$PROMPT" | grep -c 'in euros' > $TITLE; echo DONE: ok
        }""",
    )
    held, task = shop.new("deploy", "--priority", "0"), shop.new("cart")
    with shop.working():
        shop.until((shop.box / "once-it").exists)
        shop.ok("tell", task, "Count in euros", "--now")
        shop.until(lambda: shop.landed() == ["cart"])
        shop.until(lambda: shop.ok("show", held)["wait"]["code"] == "held")
        shop.ok("review", held, "--approve")
        shop.until(lambda: shop.landed() == ["cart", "deploy"])
    assert shop.site.sh("git show main:cart", shop.site.origin) != "0"


@pytest.mark.slow
def test_an_approved_goal_is_met_without_a_git_server(shop):
    shop.site.sh("git remote remove origin")
    shop.set_up(agent=f"plan() {{ {proposing('cart')}; }}")
    goal = shop.new("Build a shop", "--breakdown")
    shop.work()
    assert shop.stage(goal) == "review"
    shop.ok("review", goal, "--approve")
    shop.work()
    assert shop.ok("show", goal)["judgement"]["verdict"] == "met"
    # The planner's own assumption is quoted, but the agent is not asked for any.
    assert "`Assumed:`" not in shop.prompts("work")


@pytest.mark.slow
def test_a_rejected_task_moves_up_the_ladder(shop):
    shop.set_up(
        file='[models.custom]\nimplement = ["small", "large"]',
        agent="""
        work() { echo $MESH_MODEL >> cart; echo 'DONE: written'; }
        review() { grep -q large cart && echo 'APPROVE: fine' || echo 'REJECT: too plain'; }""",
    )
    shop.new("cart")
    shop.work()
    assert shop.site.sh("git show main:cart", shop.site.origin).split() == ["small", "large"]


@pytest.mark.slow
def test_only_a_trusted_authors_issue_is_worked_reviewed_and_merged(shop, stand_in, monkeypatch):
    use_forge(shop, stand_in, monkeypatch)
    shop.site.sh("git config mesh.trust author:owner")
    shop.set_up(file='pull-request = true\nissues = "mesh"')
    for author in ("stranger", "owner"):
        stand_in.label(stand_in.open_issue(author, author))
    with shop.working():
        shop.until(lambda: stand_in.pulls)
        stand_in.merge(*stand_in.pulls)
        shop.until(lambda: "owner" in [it["title"] for it in shop.ok("list", "--stage", "done")])
    assert shop.runs() == ["work owner", "review Check: owner"]
    assert {task["title"] for task in shop.ok("list", "--kind", "task")} >= {"stranger"}


@pytest.mark.full
def test_a_default_password_that_the_repository_tracks_garbles_no_plan(shop, monkeypatch):
    shop.site.sh(f"echo 'image: postgres' > compose.yml; {PUSH}")
    monkeypatch.setenv("PGPASSWORD", "postgres")
    shop.set_up(agent=f"plan() {{ {proposing('postgres.py')}; }}")
    goal = shop.new("Keep the orders", "--breakdown")
    shop.work()
    [subtask] = shop.ok("list", "--under", goal, "--kind", "task")
    assert subtask["title"] == "postgres.py"
