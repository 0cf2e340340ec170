"""The current code reads and extends the home, backups and task file that each release wrote."""

import hashlib
import json
import re
import sqlite3
from collections import Counter
from contextlib import closing
from decimal import Decimal

import pytest

import mesh
from mesh.api.offline import perform
from mesh.node.repair import repair_home
from mesh.node.restore import restore_home
from mesh.storage import Home
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.integrations.conftest import model  # noqa: F401 - a fixture
from tests.mesh.integrations.desk import results as tool_results
from tests.mesh.integrations.frameworks import FRAMEWORKS
from tests.released import service_agents, tenant_agents
from tests.released.compare import differences
from tests.released.home import HERE
from tests.released.lasting_agents import counter_agent, digest_agent, trial_agent
from tests.released.queries import read_home, read_lifecycles, read_task_file
from tests.released.recorded import comparable_status, recorded, relocated, without_prose
from tests.released.refund_agent import TITLES, refund_agent
from tests.released.release import (
    COMMITS,
    SINCE_0_2,
    SINCE_0_6,
    SINCE_0_7,
    SINCE_0_8,
    SINCE_0_9,
    SINCE_0_10,
    SINCE_0_11,
    SINCE_0_12,
)
from tests.released.replaying_agents import credit_agent, framework_agent
from tests.released.sample import stop_clock, unpack
from tests.released.service_agents import Receipt, order_of
from tests.released.tenant_agents import ISSUES, entry_of
from tests.released.waiting_agents import (
    CUBES,
    SLEEP_DAYS,
    graph_agent,
    parcel_agent,
    payout_agent,
    reminder_agent,
)
from tests.waiting import wait_until

pytestmark = pytest.mark.full


#: The released wordings, and today's.
PAUSED_WORKER_HINTS = (
    (
        r"its command, login or quota(; it resumes by itself|, and it resumes .*? program again)"
        r"|what that error names, and the worker resumes .*? program again"
    ),
    (
        "what that error names, and the worker resumes by itself; if you change the worker's own "
        "program, start it again"
    ),
)
HELD_DIGEST = (
    "held back: its task of 2027-01-04T14:16Z waits for the end of task ueksfmj7 (waiting); "
    "see: mesh why ueksfmj7"
)


@pytest.fixture(params=COMMITS)
def release(request):
    return request.param


@pytest.fixture(autouse=True)
def facts(tmp_path, monkeypatch, release):
    return stop_clock(monkeypatch, unpack(tmp_path, release))


def by_name(items):
    return {item["name"]: item for item in items}


def comparable(results):
    results = without_prose(results) | {"status": comparable_status(results["status"])}
    # A new version may ship more roles, kinds and fields.
    kinds = [kind | {"fields": by_name(kind["fields"])} for kind in results["kind_list"]]
    return results | {"kind_list": by_name(kinds), "roles": by_name(results["roles"])}


def drop_displaced(released, causes):
    """A cause now also names the tasks that those of batches displaced, one for each at most."""
    for before, cause in zip(released, causes, strict=True):
        named = {task["id"] for task in before["tasks"]}
        gained = [task for task in cause["tasks"] if task["id"] not in named]
        cause["tasks"] = [task for task in cause["tasks"] if task["id"] in named]
        assert not any(task["batch"] for task in gained)
        assert len(gained) <= sum(task["batch"] is not None for task in cause["tasks"])


def keep_attached_files(results):
    """An attached file now stays as long as its task."""
    for query, result in results.items():
        is_shown = query.startswith("show ")
        files = result if query.startswith("file_list ") else is_shown and result.get("files")
        for file in files or ():
            if file["role"] == "file":
                file["expires_at"] = None


def with_new_next_steps(results):
    """The question of a `once` step takes the word `repeat`, and a wait for a lock has a hint."""
    questions = list(results.get("questions", ()))
    for result in results.values():
        for shown in result if isinstance(result, list) else [result]:
            if not isinstance(shown, dict) or not (wait := shown.get("wait")):
                continue
            questions += shown.get("questions", ())
            if wait["message"].startswith("Run step "):
                wait["hint"] = wait["hint"].replace("yes (or no)", "repeat (or no)")
            if wait["code"] == "locked":
                wait["hint"] = f"mesh why {shown['short']}"
    for question in questions:
        if question["text"].startswith("Run step "):
            question["repeat"] = question.pop("confirmation")


def corrected(release, results):
    """Apply the results that were wrong in the release, as the changelog lists them."""
    if release not in SINCE_0_12:
        results = corrected_by_0_12(release, results)
    results = without_flag("after_changed_check", results)
    for query, shown in results.items():
        # A task's usage includes that of its children: two runs of $0.50.
        if query.startswith("show publish "):
            usage = shown["usage"]
            usage.update(runs=usage["runs"] + 2, cost_usd=1.0)
            del usage["seconds"]
    return results


def without_flag(code, value):
    """Remove a flag from every task in *value*, and a task without another from `flagged`."""
    if isinstance(value, list):
        return [without_flag(code, item) for item in value]
    if not isinstance(value, dict):
        return value
    value = {key: without_flag(code, item) for key, item in value.items()}
    if isinstance(value.get("flags"), list):
        value["flags"] = [flag for flag in value["flags"] if flag["code"] != code]
    if isinstance(value.get("flagged"), list):
        value["flagged"] = [task for task in value["flagged"] if task["flags"]]
    return value


def corrected_by_0_12(release, results):
    # The task that was finished despite its cancellation has no commit to show or revert.
    hint = r"see mesh diff (zggjtps2|ftus3nbp|27whqwzg); then mesh reopen \1 --revert"
    results = json.loads(
        re.sub(hint, r"see mesh show \1; then mesh reopen \1", json.dumps(results))
    )
    results = json.loads(re.sub(*PAUSED_WORKER_HINTS, json.dumps(results)))
    results = json.loads(json.dumps(results).replace("or landed despite", "despite"))
    # A schedule that a task holds back announces no time, and says why.
    for trigger in results.get("trigger_list", ()):
        if release == "0.10.0" and trigger["title"] == "digest":
            trigger.update(next=None, problem=HELD_DIGEST)
    # A majority names no older members.
    results = json.loads(json.dumps(results).replace(', "older": []', ""))
    keep_attached_files(results)
    if release in SINCE_0_11:
        with_new_next_steps(results)
    if release in SINCE_0_6:
        return results
    # Workers are named by machine, and those of one machine share a cause.
    text = re.sub(r"the worker with process id \d+ on", "a worker on", json.dumps(results))
    results = json.loads(re.sub(r'("worker_paused [0-9a-f]+) \d+"', r'\1"', text))
    # The hint for a paused task names what to resume, where it led back to itself.
    for query, paused in ("suspended 3pnzs7wy", "3pnzs7wy"), ("Held fu7galeh", "jr4oodgt"):
        if shown := results.get(f"show {query}"):
            shown["wait"]["hint"] = f"mesh resume {paused}"
    # A check that has passed before a review is shown.
    for query, result in results.items():
        if query.startswith(("diff passed ", "diff silent ", "diff refused ")):
            result["check"] = {"command": "echo 3 passed", "passed": True, "output": "3 passed\n"}
    if release != "0.1.0":
        return results
    # A check is offered only to validators.
    results["ready"] = [task for task in results["ready"] if task["title"] != "Check: Delivered"]
    results["backlog"]["ready"] -= 1
    results["backlog"]["waiting"] += 1
    # A gated task is credited to the agent that delivered it, not to its validator.
    author, report = "author at laptop", results["report 2020-01-01T00:00:00Z"]
    results["board"]["columns"]["ended"]["tasks"][0]["who"] = author
    [shown] = [
        result
        for result in results.values()
        if "delivered" in fields_of(result) and result["result"]
    ]
    shown["result"]["by"] = author
    report["by"][2] |= {"who": author, "is_agent": True}
    report["last"][0] |= {"by": author, "is_agent": True}
    return results


def fields_of(result):
    return result.get("fields", {}) if isinstance(result, dict) else {}


@pytest.mark.full
@pytest.mark.timeout(400)
def test_home_gives_the_released_results(tmp_path, facts, release):
    results = relocated(read_home(perform, tmp_path / "home", facts["ids"]), tmp_path)
    expected = corrected(release, recorded(release, "home"))
    report = "report 2020-01-01T00:00:00Z"
    if release == "0.11.0":
        # The report now lists the tasks that wait for a lock.
        causes = results[report]["causes"]
        causes.remove(next(cause for cause in causes if cause["code"] == "locked"))
    if release == "0.7.0":
        drop_displaced(expected[report]["causes"], results[report]["causes"])
    found = differences(comparable(expected), comparable(results))
    assert not found, "\n".join(found)


@pytest.mark.every_release
@pytest.mark.parametrize(
    "release", [path.parent.name for path in HERE.glob("*/lifecycles.json.xz")]
)
async def test_every_task_reads_as_in_the_release(tmp_path, release):
    results = relocated(await read_lifecycles(tmp_path / "home"), tmp_path)
    expected = corrected(release, recorded(release, "lifecycles"))
    found = differences(without_prose(expected), without_prose(results))
    assert not found, "\n".join(found)


@pytest.mark.every_release
@pytest.mark.full
def test_replaying_the_log_gives_the_released_state(tmp_path, release):
    with closing(sqlite3.connect(tmp_path / "home/mesh.db")) as database, database:
        assert database.execute("DELETE FROM snapshot").rowcount
    status = perform(tmp_path / "home", "status", {})
    assert status["state_hash"] == recorded(release, "home")["status"]["state_hash"]


def test_released_claim_is_completed_and_unblocks_its_dependant(tmp_path, facts):
    home, ids = tmp_path / "home", facts["ids"]
    perform(home, "done", {"node": ids["build"], "session": "builder"})
    assert [task["id"] for task in perform(home, "ready", {"under": ids["shop"]})] == [ids["ship"]]


def test_encrypted_backup_restores_the_released_state(tmp_path, facts):
    home, name = tmp_path / "restored", "encrypted.backup"
    restore_home(tmp_path / name, home, facts["now_ms"], passphrase_file=tmp_path / "passphrase")
    assert perform(home, "status", {})["state_hash"] == facts[name]


@pytest.mark.full
def test_backup_of_a_mesh_with_peers_restores_unsent_writes_after_recovery(tmp_path, facts):
    home = tmp_path / "restored"
    assert restore_home(tmp_path / "plain.backup", home, facts["now_ms"]).waits
    repair_home(Home.open(home), alone=True)
    perform(home, "status", {})

    def contents(home):
        return {item["id"]: item["fields"] for item in perform(home, "list", {})}

    assert contents(home) == contents(tmp_path / "home")


@pytest.mark.full
@pytest.mark.parametrize("release", SINCE_0_2)
@pytest.mark.parametrize("source", ["home", "plain.backup"])
def test_every_file_is_intact(tmp_path, facts, source):
    home = tmp_path / "home"
    if source != "home":
        home = tmp_path / "restored"
        restore_home(tmp_path / source, home, facts["now_ms"])
    files = [
        file
        for name in ("design", "landed", "broken", "bundled")
        for file in perform(home, "file_list", {"node": facts["ids"][name]})
    ]
    assert {file["role"] for file in files} >= {"file", "log", "patch", "bundle"}
    for file in files:
        saved = tmp_path / file["id"]
        perform(home, "file_get", {"file": file["id"], "to": str(saved)})
        assert hashlib.sha256(saved.read_bytes()).hexdigest() == file["sha256"]
        if file["role"] == "log":
            log = {"node": file["task"], "attempt": int(file["meta"]["attempt"]), "after": 0}
            assert perform(home, "task_log", log)["text"] == saved.read_text()


@pytest.mark.parametrize("release", SINCE_0_2)
async def test_evicted_task_is_reopened(tmp_path, facts):
    task = facts["ids"]["old"]
    async with mesh.open_node(tmp_path / "home", listen=(), mdns=False, is_offline=True) as node:
        assert id_bytes(task) in node.replica.store.worknodes.finished
        await node.update(task, set={"status": "pending"})
        assert task in [ready.id for ready in await node.ready(under=facts["ids"]["office"])]


@pytest.mark.parametrize("release", SINCE_0_6)
async def test_inputs_and_results_keep_their_types(tmp_path, facts):
    expected = {"typed": {"n": [1, "1", None]}, "large": "two\nlines" * 5_000}
    async with mesh.open_node(tmp_path / "home", listen=(), mdns=False, is_offline=True) as node:
        for name, value in expected.items():
            assert await node.result(facts["ids"][name]) == {"echo": value}


@pytest.mark.every_release
def test_task_file_gives_the_released_results_and_accepts_work(tmp_path, release):
    tasks = read_task_file(tmp_path / "tasks.db")
    assert differences(without_prose(recorded(release, "tasks")), without_prose(tasks)) == []
    with mesh.connect(f"sqlite:{tmp_path / 'tasks.db'}", session="builder") as session:
        session.done(tasks["Draft"])
        assert [task.title for task in session.ready()] == ["Print"]


@pytest.mark.parametrize("release", SINCE_0_7)
async def test_unfinished_agents_resume_with_their_steps_and_answers(tmp_path, facts):
    ids, effects = facts["ids"], []
    handler = refund_agent(effects)
    async with mesh.open_node(tmp_path / "home", listen=(), mdns=False, is_offline=True) as node:
        await node.redrive(ids["interrupted"])
        asked = []
        while True:
            await node.serve(handler, under=ids["Refunds"], until_empty=True)
            if not (questions := await node.questions(under=ids["Refunds"])):
                break
            for question in questions:
                asked.append(question["task"]["title"])
                await node.answer(question["task"], "yes")
        results = {title: await node.result(ids[title]) for title in TITLES}
    both = ["refund A", "refund B"]
    assert results == dict.fromkeys(TITLES, both) | {"declined": ["refund B"]}
    assert Counter(asked) == dict.fromkeys(TITLES, 1) | {"interrupted": 2, "awaiting": 2}
    remaining = {
        "interrupted": ["refund A", "look up B", "refund B"],
        "awaiting": ["refund A", "look up B", "refund B"],
        "confirmed": ["refund A", "look up B", "refund B"],
        "declined": ["look up B", "refund B"],
        "halfway": ["refund B"],
    }
    expected = [f"{title}: {action}" for title in TITLES for action in remaining[title]]
    assert sorted(effects) == sorted(expected)


def answer_until_done(m, handler, swarm):
    """Serve *swarm* and say yes, until no question is left. Return the questions' texts."""
    asked = []
    while True:
        m.serve(handler, under=swarm, until_empty=True, replay=True)
        if not (questions := m.questions(under=swarm)):
            return asked
        for question in questions:
            asked.append(question["text"])
            m.answer(question, "yes")


@pytest.fixture
def m(tmp_path):
    with mesh.init(home=tmp_path / "home", listen=(), mdns=False) as session:
        yield session


@pytest.mark.parametrize("release", SINCE_0_8)
def test_a_stored_error_is_raised_again_without_a_call(m, facts):
    ids, effects = facts["ids"], []
    assert answer_until_done(m, credit_agent(effects), ids["Credits"]) == ["Refund B too?"]
    assert m.result(ids["credited"]) == "credited after 402: the refund of A was declined"
    assert effects == ["refund B"]
    assert m.show(ids["credited"])["flags"] == []


@pytest.mark.parametrize("release", SINCE_0_8)
@pytest.mark.parametrize("package", FRAMEWORKS)
def test_a_frameworks_agents_resume_without_paying_again(m, facts, model, package):  # noqa: F811
    pytest.importorskip(package, reason="`make test-full` installs the frameworks")
    ids, effects = facts["ids"], []
    handler = framework_agent(package, effects.append)
    asked = answer_until_done(m, handler, ids[f"{package} desk"])
    assert asked == ["Refund $30 for order 17?"] * 2
    for title in (f"{package} asking", f"{package} killed"):
        expected = ["order 17 is paid", "order 18 is paid", "refunded"]
        assert tool_results(m.result(ids[title])) == expected
        assert m.show(ids[title])["flags"] == []
    # The killed agent lacks its second tool and two requests, and the other one its last request.
    assert sorted(effects) == ["look up 18", "refund 17", "refund 17"]
    assert model.paid == 3


@pytest.mark.parametrize("release", SINCE_0_9)
@pytest.mark.parametrize(("offset_h", "is_due"), [(-1, False), (0, True)])
def test_a_sleep_ends_at_its_stored_time(tmp_path, monkeypatch, facts, offset_h, is_due):
    ids, effects = facts["ids"], []
    stop_clock(monkeypatch, {"now_ms": facts["now_ms"] + (SLEEP_DAYS * 24 + offset_h) * 3_600_000})
    with mesh.init(home=tmp_path / "home", listen=(), mdns=False) as m:
        assert m.show(ids["sleeping"]).stage == ("ready" if is_due else "waiting")
        if is_due:
            assert answer_until_done(m, reminder_agent(effects), ids["Reminders"]) == []
            shown = m.show(ids["sleeping"])
            assert (shown.stage, shown["flags"], effects) == ("done", [], ["reminder"])


@pytest.mark.parametrize("release", SINCE_0_9)
def test_each_message_is_taken_once_and_in_its_order(m, facts):
    ids, effects = facts["ids"], []
    for title in ("listening", "behind"):
        assert not m.send(ids[title], {"at": "depot"}, key="first scan")
        m.send(ids[title], {"at": "door"})
        m.send(ids[title], "delivered")
    assert answer_until_done(m, parcel_agent(effects), ids["Parcels"]) == []
    assert m.result(ids["listening"]) == ["depot", "door"]
    assert m.result(ids["behind"]) == ["depot", "van", "door"]
    assert sorted(effects) == ["behind: door", "behind: van", "listening: door"]
    assert m.show(ids["listening"])["flags"] == m.show(ids["behind"])["flags"] == []
    assert "unread_message" in json.dumps(m.show(ids["overtaken"])["flags"])


@pytest.mark.parametrize("release", SINCE_0_9)
def test_an_approvers_yes_still_counts(m, facts):
    ids, effects = facts["ids"], []
    assert answer_until_done(m, payout_agent(effects), ids["Payouts"]) == ["Pay invoice B?"] * 2
    assert sorted(effects) == ["authorized: A", "authorized: B", "half paid: B"]
    for title in ("authorized", "half paid"):
        shown = m.show(ids[title])
        assert (shown.stage, shown["flags"]) == ("done", [])


@pytest.mark.parametrize("release", SINCE_0_9)
def test_a_batch_by_input_finds_its_tasks_in_another_order(m, facts):
    swarm, computed = facts["ids"]["Cubes"], []

    def cube(task):
        computed.append(task.input)
        return task.input**3

    m.serve(cube, under=swarm, until_empty=True)
    assert sorted(computed) == [2, 3]
    inputs = sorted(CUBES, reverse=True)
    outcomes = m.map(inputs, under=swarm, key="cubes", by_input=True, timeout=60)
    assert sorted(it.result for it in outcomes) == [8, 8, 27]
    assert len(m.list(under=swarm)) == len(CUBES)
    with pytest.raises(mesh.Conflict):
        list(m.map(CUBES, under=swarm, key="cubes"))


@pytest.mark.parametrize("release", SINCE_0_9)
def test_a_graph_resumes_on_its_thread_without_paying_again(m, facts, model):  # noqa: F811
    pytest.importorskip("langgraph", reason="`make test-full` installs the frameworks")
    ids, effects = facts["ids"], []
    asked = answer_until_done(m, graph_agent(effects.append), ids["Graphs"])
    assert asked == ['Call refund with {"order": 17, "amount": 30}?'] * 2
    for title in ("graph asking", "graph killed"):
        [clerks_answer] = tool_results(m.result(ids[title]))
        # The release has run the first tool, and this version the last one.
        first_thread, *later_threads = tool_results(clerks_answer)
        assert later_threads == [first_thread] * 2
        assert m.show(ids[title])["flags"] == []
    assert sorted(effects) == ["look up 18", "refund 17", "refund 17"]
    # Each agent lacks its last request, and the killed sub-agent also the one for the refund.
    assert model.paid == 5


@pytest.mark.parametrize("release", SINCE_0_10)
def test_a_task_that_has_restarted_twice_goes_on_in_its_third_part(m, facts):
    ids, effects = facts["ids"], []
    assert m.show(ids["counting"])["part"]["number"] == 2
    assert m.result(ids["counted"]) == 15
    assert not m.send(ids["counting"], 1, key="1")
    for amount in (6, 7, None):
        m.send(ids["counting"], amount)
    assert answer_until_done(m, counter_agent(effects), ids["Counters"]) == []
    shown = m.show(ids["counting"])
    assert (m.result(ids["counting"]), effects) == (28, [6, 7])
    assert (shown["part"]["number"], shown["flags"]) == (3, [])


@pytest.mark.parametrize("release", SINCE_0_10)
def test_named_waits_keep_their_deadline_and_their_message(m, facts):
    ids, effects = facts["ids"], []
    m.send(ids["on trial"], "visa")
    assert answer_until_done(m, trial_agent(effects), ids["Trials"]) == []
    assert effects == ["charge visa for pro"]
    assert m.show(ids["on trial"])["flags"] == []


@pytest.mark.parametrize("release", SINCE_0_10)
def test_a_held_schedule_makes_up_for_one_time_once_its_task_has_ended(m, monkeypatch, facts):
    ids = facts["ids"]
    assert [task.id for task in m.list(under=ids["Digests"], kind="task")] == [ids["digest"]]
    m.send(ids["digest"], "approved")
    with next(iter(m.work(under=ids["Digests"], replay=True))) as task:
        task.result = digest_agent(task)
    assert m.result(ids["digest"]) == "approved"
    # A node fires nothing in its first ten seconds.
    stop_clock(monkeypatch, {"now_ms": facts["now_ms"] + 20_000})
    wait_until(lambda: len(m.list(under=ids["Digests"], kind="task")) == 2)


@pytest.mark.parametrize("release", SINCE_0_10)
def test_a_swarm_with_shares_by_region_waits_for_its_absent_member(m, facts):
    ids, served = facts["ids"], []
    assert m.show(ids["Translations"]).fields["share_by"] == "region"
    assert m.show(ids["untranslated"])["wait"]["code"] == "apart"
    m.update(ids["Translations"], set={"when_apart": "continue"})
    m.serve(lambda task: served.append(task.id), under=ids["Translations"], until_empty=True)
    assert served == [ids["untranslated"]]


@pytest.mark.parametrize("release", SINCE_0_11)
def test_typed_tasks_resume_and_only_a_yes_repeats_a_payment(m, facts):
    ids, effects = facts["ids"], []
    service = service_agents.shop(effects.append)
    assert service.sell.result(m, ids["sold"]) == Receipt("sold", Decimal("24.90"))
    assert service.sell.submit(m, order_of("sold"), tenant="initech", key="sold") == ids["sold"]
    m.answer(ids["sale paid"], "yes")
    service.app.serve(m, service.sell, until_empty=True, linger=0)
    assert service.sell.result(m, ids["sale paid"]) == Receipt("paid", Decimal("24.90"))
    assert (effects, m.show(ids["sale unknown"]).stage) == (["ship paid"], "needs_answer")


@pytest.mark.parametrize("release", SINCE_0_11)
def test_a_payment_without_a_result_is_not_made_again(tmp_path, monkeypatch, facts):
    ids, effects = facts["ids"], []
    # A later run waits until the call is two minutes old.
    stop_clock(monkeypatch, {"now_ms": facts["now_ms"] + 600_000})
    service = service_agents.shop(effects.append)
    with mesh.init(home=tmp_path / "home", listen=(), mdns=False) as m:
        service.app.serve(m, service.sell, until_empty=True, linger=0)
        assert (effects, m.show(ids["sale killed"]).stage) == ([], "needs_answer")


@pytest.mark.parametrize("release", SINCE_0_11)
def test_a_locks_line_keeps_its_order(m, facts):
    ids, effects = facts["ids"], []
    service = service_agents.shop(effects.append)
    service.app.serve(m, service.edit, jobs=3, until_empty=True, linger=0)
    assert effects == []
    m.send(ids["lock holder"], "now")
    service.app.serve(m, service.edit, jobs=3, until_empty=True, linger=0)
    assert effects == ["write holder", "write second", "write third"]


@pytest.mark.parametrize("release", SINCE_0_11)
def test_steps_that_were_stored_without_replay_are_not_repeated(m, facts):
    ids, effects = facts["ids"], []
    m.answer(ids["plain steady"], "yes")
    m.serve(
        service_agents.plain_agent(effects.append, run=2), under=ids["Letters"], until_empty=True
    )
    assert (effects, m.show(ids["plain steady"]).stage) == (["send"], "done")


# Later releases begin such a task with strict replay.
@pytest.mark.every_release
@pytest.mark.parametrize("release", ["0.11.0"])
@pytest.mark.parametrize(
    ("title", "excused"), [("plain caught", ["refund", "send"]), ("plain changing", ["send"])]
)
def test_a_task_that_was_begun_without_replay_waits_if_it_is_refused(m, facts, title, excused):
    task, effects = facts["ids"][title], []
    handler = service_agents.plain_agent(effects.append, run=2)

    def say_yes_and_serve():
        m.answer(m.questions(under=task)[0], "yes")
        m.serve(handler, under=facts["ids"]["Letters"], until_empty=True)
        return effects, m.show(task).stage

    assert say_yes_and_serve() == ([], "needs_answer")
    assert "begun without strict replay" in m.questions(under=task)[0]["text"]
    assert say_yes_and_serve() == (excused, "done")


@pytest.mark.parametrize("release", SINCE_0_12)
def test_typed_values_keep_their_details(m, facts):
    ids, effects = facts["ids"], []
    press = tenant_agents.press(effects.append)
    assert press.book.submit(m, entry_of("booked"), key="booked") == ids["entry booked"]
    m.answer(ids["entry asking"], "yes")
    press.app.serve(m, press.book, until_empty=True, linger=0)
    for name in ("booked", "asking"):
        entry = press.book.result(m, ids[f"entry {name}"])
        assert (entry, entry.at.tzinfo) == (entry_of(name), entry_of(name).at.tzinfo)
    assert effects == []


@pytest.mark.parametrize("release", SINCE_0_12)
def test_open_parents_find_their_children_at_the_apps_root(m, facts):
    ids, effects = facts["ids"], []
    press = tenant_agents.press(effects.append)
    assert {it.title for it in m.list(under=ids["Magazine"], kind="task")} == {
        m.show(ids[name]).title for name in ISSUES
    }
    for name in ISSUES:
        m.answer(ids[name], "yes")
    press.app.serve(m, until_empty=True, linger=0)
    for name, (first, *others) in ISSUES.items():
        pages = [first, f"{first} draft", *others]
        assert press.publish.result(m, ids[name]) == [page.upper() for page in pages]
    assert sorted(effects) == ["write letters", "write news", "write sport"]


@pytest.mark.parametrize("release", SINCE_0_12)
def test_each_tenant_keeps_its_schedule(m, facts):
    effects = []
    press = tenant_agents.press(effects.append)
    for tenant, key in tenant_agents.SCHEDULES.items():
        again = press.summarize.schedule(
            m, "0 9 1 1 *", key, tenant=tenant, key=key, timezone="UTC"
        )
        assert again == facts["ids"][f"schedule {tenant}"]
        press.summarize.fire(m, tenant=tenant, key=key)
    press.app.serve(m, press.summarize, until_empty=True, linger=0)
    assert sorted(effects) == ["summarize archive", "summarize inbox"]


@pytest.mark.parametrize("release", SINCE_0_12)
def test_a_call_with_an_unknown_outcome_is_not_made_again_after_a_reopening(m, facts):
    task, effects = facts["ids"]["payout abandoned"], []
    press = tenant_agents.press(effects.append)
    assert "unknown_outcome" in [flag["code"] for flag in m.show(task)["flags"]]
    m.ask("reopen", node=task)
    press.app.serve(m, press.book, until_empty=True, linger=0)
    assert (effects, m.show(task).stage) == ([], "needs_answer")


@pytest.mark.parametrize("release", SINCE_0_12)
def test_the_work_of_a_member_that_is_kept_to_one_project_counts(m, facts):
    ids = facts["ids"]
    assert m.result(ids["contracted"]) == "Delivered"
    assert [task.id for task in m.ready(under=ids["outsourced"])] == [ids["offered"]]
