"""The faults that the search has found, each as its smallest scenario."""

from __future__ import annotations

import threading
import time

import pytest

from mesh.testing import Cluster
from tests.search.features import event_of
from tests.search.layout import MAPS
from tests.search.running import play
from tests.search.three_hosts import scenario as on_three_hosts


def scenario(program, events, **features):
    return {
        "seed": 1,
        "hosts": {"a": "eu", "b": "us"},
        "is_threaded": False,
        "tasks": [{"key": "T0", "program": program}],
        "events": [{"at": at, "act": act, "host": host, "key": "T0"} for at, act, host in events],
        "features": features,
    }


@pytest.mark.full
@pytest.mark.parametrize("beginning", [[], [["restart"]]], ids=["plain", "restarted"])
def test_a_redrive_keeps_a_delivery_whose_lifetime_has_passed(beginning):
    features = {"Expiry": {"T0": 5}, "Review": ["T0"]}
    outcome = play(scenario([*beginning, ["step", 0]], [(8, "redrive", "a")], **features))
    assert outcome.violations == []
    [refusal] = outcome.history["error"]
    assert "neither failed nor expired" in refusal["message"]
    assert len(outcome.history["effect"]) == 1


@pytest.mark.full
def test_a_host_waits_for_its_run_that_another_host_has_released():
    outcome = play(scenario([["step", 3]], [(0.2, "release", "a")], Regions={"T0": "us"}))
    assert outcome.violations == []
    stopped, second = outcome.history.runs["T0"]
    assert stopped.host == second.host == "b" and stopped.end <= second.start


@pytest.mark.full
def test_a_step_that_is_withdrawn_twice_gets_two_resets():
    """A thread stores its step after the cancellation, and a person then has it run again."""
    events = [(2, "cancel", "a"), (14, "rewind", "b")]
    features = {"Regions": {"T0": "us"}, "Streams": {"T0": "a"}}
    outcome = play(scenario([["step", 5]], events, **features) | {"is_threaded": True})
    assert outcome.violations == []
    live, _late = outcome.history["streamed"]
    assert live["gaps"] == 1


@pytest.mark.full
def test_a_dead_hosts_task_leaves_its_slot_to_the_subtask_that_it_waits_for():
    program = [["subtask", "id", [["step", 0]]], ["step", 5]]
    features = {"Tenants": {"T0": "acme"}, "Outage": True}
    outcome = play(on_three_hosts(program, (2, "kill", "b"), **features))
    assert outcome.violations == []
    assert outcome.history.runs["T0"][0].outcome == "killed"


@pytest.mark.full
def test_a_delivery_that_replaces_another_withdraws_its_last_items():
    """Both sides of a split deliver the task. The reader has read the first to its end."""
    features = {"Regions": {"T0": "us"}, "Review": ["T0"], "Streams": {"T0": "a"}}
    split = {
        "hosts": {"a": "eu", "b": "us", "c": "eu"},
        "events": [event_of(1, "split", "b"), event_of(40, "heal", "b")],
    }
    outcome = play(scenario([["step", 15], ["step", 15]], [], **features) | split)
    assert outcome.violations == []
    assert [run.outcome for run in outcome.history.runs["T0"]] == ["done", "done"]


@pytest.mark.full
def test_a_host_that_restarts_with_its_clock_set_back_keeps_its_task():
    events = [(1, "clock", "b", 55), (8, "kill", "b"), (8, "heal", "b"), (8, "start", "b")]
    found = on_three_hosts([["receive", None], ["step", 40]], *events)
    found["events"].append({"at": 15, "act": "send", "host": "b", "key": "T0"})
    outcome = play(found)
    assert outcome.violations == []
    assert {effect["host"] for effect in outcome.history["effect"]} == {"b"}


@pytest.mark.full
def test_a_rollback_of_a_patch_loses_no_item_outside_steps():
    program = [["step", 0], ["patch"], ["step", 1], ["step", 30]]
    features = {"Regions": {"T0": "us"}, "Patches": ["b"], "Streams": {"T0": "a"}}
    rollback = {"events": [event_of(5, "deploy", "b")]}
    outcome = play(scenario(program, [], **features) | rollback)
    assert outcome.violations == []
    assert len(outcome.history.runs["T0"]) == 2


@pytest.mark.full
def test_a_result_that_beats_a_repair_keeps_its_items():
    """One side of a split cancels and rewinds the task, while the other finishes it."""
    features = {"Regions": {"T0": "us"}, "Streams": {"T0": "a"}}
    program = [["step", 0], ["step", 0], ["step", 4]]
    found = scenario(program, [(2, "cancel", "a"), (6, "rewind", "a")], **features)
    found["events"] = [event_of(1, "split", "b"), *found["events"], event_of(6.1, "kill", "a")]
    outcome = play(found)
    assert outcome.violations == []
    [final] = outcome.history["final"]
    assert "despite_reopening" in final["flags"]


@pytest.mark.full
def test_a_result_that_beats_a_reopening_has_read_its_message():
    """The side that reopens the task lacks the message, so its later run waits for that."""
    events = [(3, "send", "a"), (8, "cancel", "b"), (9, "rewind", "a"), (10, "reopen", "b")]
    found = scenario([["receive", None], ["step", 0]], events, Regions={"T0": "eu"})
    found["events"] = [event_of(1, "split", "b"), *found["events"], event_of(14, "heal", "b")]
    outcome = play(found)
    assert outcome.violations == []
    [final] = outcome.history["final"]
    assert final["got"] and "unread_message" not in final["flags"]


@pytest.mark.full
def test_a_pause_holds_a_task_whose_claim_waits_for_a_silent_peer():
    events = [(4, "pause", "a"), (20, "resume", "a")]
    found = scenario([["sleep", 2], ["step", 0]], events, Regions={"T0": "eu"})
    found["events"] = [event_of(1.5, "silence", "b"), *found["events"], event_of(21, "heal", "b")]
    outcome = play(found)
    assert outcome.violations == []
    pause, resume, *_ = outcome.history.acks("pause", "resume")
    starts = [run.start for run in outcome.history.runs["T0"] if run.host == "a"]
    assert starts and not any(pause["t"] < start < resume["began"] for start in starts)


@pytest.mark.full
def test_a_host_whose_clock_is_behind_takes_over_no_task_whose_steps_it_has_parked():
    events = [(1, "clock", "a", -150), (1, "clock", "c", -150), (6, "kill", "b"), (40, "heal", "a")]
    outcome = play(on_three_hosts([["step", 3], ["step", 9]], *events, (41, "start", "b")))
    assert outcome.violations == []
    assert [effect["step"] for effect in outcome.history["effect"]].count("step0") == 1


@pytest.mark.full
def test_a_run_stops_if_its_task_was_pruned_while_its_host_was_cut_off():
    program = [["sleep", 2], ["step", 40], ["step", 0]]
    found = scenario(program, [(2, "cancel", "a"), (20, "prune", "a")], Regions={"T0": "us"})
    found["events"] = [event_of(1, "silence", "b"), *found["events"], event_of(30, "heal", "b")]
    found["events"].append(event_of(60, "heal", "b"))
    outcome = play(found | {"hosts": {"a": "eu", "b": "us", "c": "eu"}})
    assert outcome.violations == []
    assert outcome.history["pruned"][0]["items"]
    assert [effect["step"] for effect in outcome.history["effect"]] == ["step1"]


@pytest.mark.full
def test_a_costly_child_does_not_wait_for_the_task_that_has_mapped_it():
    child = [["step", 0], ["step", 0], ["sleep", 2], ["step", 0]]
    features = {"Budget": {"calls": 8, "calls_per_task": None}}
    # The budget is raised after the last event.
    outcome = play(scenario([["map", MAPS, 1, child]], [(20, "resume", "a")], **features))
    assert outcome.violations == []
    [parent] = outcome.history.runs["T0"]
    assert parent.end - parent.start < 10


@pytest.mark.full
def test_a_run_from_before_a_reopening_does_not_complete_the_task():
    """Its host has taken the task over beyond a split, and its thread ends after they have met."""
    results = ["new", "outdated"]
    has_started = threading.Event()

    def handle(_task):
        has_started.set()
        result = results.pop()
        time.sleep(60)
        return result

    with Cluster(["a", "b"], virtual=True) as cluster, cluster.connect("a") as m:
        task = m.create("Page")
        m.ask("claim", node=task.id)
        cluster.converge()
        cluster.start("b", lambda session: session.serve(handle, under="/"))
        cluster.partition("a", "b")
        m.ask("done", node=task.id)
        while not has_started.is_set():
            cluster.sleep(10)
        m.reopen(task)
        cluster.heal()

        assert m.result(task, 300) == "new"


@pytest.mark.full
def test_of_two_deliveries_the_approved_one_decides_which_messages_were_read():
    """One side of a split gets the message. The other delivers later, after a timeout."""
    played = scenario([["receive", 15], ["step", 0]], [(8, "send", "a")], Review=["T0"])
    played["events"] = [event_of(6, "silence", "b"), *played["events"], event_of(90, "heal", "b")]
    outcome = play(played)
    assert outcome.violations == []
    [final] = outcome.history["final"]
    assert (final["got"], "unread_message" in final["flags"]) == ([], True)
