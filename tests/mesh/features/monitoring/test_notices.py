"""One message across the mesh for each event: real nodes and receivers, on a virtual clock."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
from attrs import define

from mesh.core.ui_url import UiUrl
from mesh.features.monitoring import monitor, notifier
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.notifier import FINISHED, NEEDS_PERSON
from mesh.node import commit_thread
from mesh.operations.context import Context
from tests.mesh.features.members import Member
from tests.mesh.features.monitoring.receivers import Receivers, receivers
from tests.mesh.features.reporting.deliveries import as_lander, delivered, land, proposed
from tests.nights import nodes
from tests.nights.seams import _without_thread
from tests.nights.virtual import EPOCH_S

pytestmark = pytest.mark.integration
#: Long enough for a notice of the first in rank.
SOON_S = notifier.QUIET_S + 2 * notifier.POLL_S


@pytest.fixture
def clock(autojump_clock, monkeypatch):
    def time_ns():
        return int((EPOCH_S + autojump_clock.current_time()) * 1e9)

    def only_alerts(node, settings, **_):
        return {"alerts": lambda: monitor.run_monitor(node, settings)}

    monkeypatch.setattr("mesh.node.clock.time", SimpleNamespace(time_ns=time_ns))
    monkeypatch.setattr(trio.to_thread, "run_sync", _without_thread)
    monkeypatch.setattr(commit_thread.Worker, "__call__", lambda _, *call: _without_thread(*call))
    monkeypatch.setattr(nodes, "services", only_alerts)
    checks = [one for one in CHECKS if one.name in {"tasks", "questions"}]
    monkeypatch.setattr(monitor, "CHECKS", checks)
    return autojump_clock


@define
class Team:
    """`hosts` are in the order of their rank."""

    nursery: trio.Nursery
    network: nodes.Network
    hosts: list
    got: Receivers

    @property
    def member(self):
        return Member(Context(self.hosts[-1].calls.node, is_running=True))

    async def fail(self, title):
        task = await self.member.new(title, set=[["max_retries", 0]])
        await self.member.do("claim", "agent", node=task)
        await self.member.do("fail", "agent", node=task, reason="no libfoo")
        return task

    async def after(self, seconds):
        """Return the posts of the next *seconds*."""
        known = len(self.got.posts)
        await trio.sleep(seconds)
        return self.got.posts[known:]


@asynccontextmanager
async def team_of(folder, names, *topics):
    with receivers() as got:
        async with trio.open_nursery() as nursery:
            network = nodes.Network()
            await network.start(nursery, {name: folder / name for name in names})
            hosts = sorted(network.hosts.values(), key=lambda host: host.calls.node.node_key)
            channels = [got.url, "mailto:ops@example.com"]
            for host in hosts:
                host.settings |= {"alerts": channels, "mail_server": got.mail_server}
                host.settings["notify"] = topics
            await trio.sleep(20)
            yield Team(nursery, network, hosts, got)
            nursery.cancel_scope.cancel()


async def test_three_nodes_send_one_message_for_one_event(tmp_path, clock):
    async with team_of(tmp_path, "abc", NEEDS_PERSON) as team:
        task = await team.member.new("Port the login")
        await team.member.new("Release", after=[task])
        await team.member.do("ask", "agent", node=task, text="Which port?")
        (post,) = await team.after(SOON_S + 2 * notifier.TAKEOVER_S)
        (mail,) = team.got.mails
    assert (post["check"], post["node"]) == (NEEDS_PERSON, team.hosts[0].name)
    assert mail["Subject"] == f"[acme] needs a person: {task[:8]} Port the login (holds up 1 task)"
    for text in (post["text"], post["content"], mail.get_content()):
        assert "Which port?" in text and f"mesh answer {task[:8]}" in text


async def test_a_question_from_a_machine_without_a_channel_is_told_once(tmp_path, clock):
    async with team_of(tmp_path, "abc") as team:
        team.hosts[-1].settings["alerts"] = []
        await trio.sleep(10)
        task = await team.member.new("Port the login")
        await team.member.do("ask", "agent", node=task, text="Which port?")
        (post,) = await team.after(30)
        await team.member.do("answer", node=task, text="80")
        assert await team.after(30) == []
    assert (post["check"], post["node"]) == ("questions", team.hosts[0].name)
    assert "Which port?" in post["found"] and f"mesh answer {task[:8]}" in post["remedy"]


async def test_each_task_of_a_notice_has_its_link(tmp_path, clock):
    url = "https://desk.example.test"
    async with team_of(tmp_path, "a", NEEDS_PERSON) as team:
        team.member.node.services.add(UiUrl(lambda: url))
        first = await team.fail("First")
        (single,) = await team.after(SOON_S)
        others = [await team.fail(title) for title in ("Second", "Third")]
        (several,) = await team.after(SOON_S + notifier.PAUSE_S_MIN)
    assert single["url"] == f"{url}/#/overview?task={first}"
    for text in (single["text"], single["content"], team.got.mails[0].get_content()):
        assert text.count(url) == 1 and single["url"] in text.splitlines()
    assert several["url"] == f"{url}/#/overview"
    assert all(f"{url}/#/overview?task={task}" in several["text"].split() for task in others)


async def test_a_burst_is_one_message_and_a_stream_is_slowed(tmp_path, clock):
    async with team_of(tmp_path, "a", NEEDS_PERSON) as team:
        for number in range(30):
            await team.fail(f"task {number} " + "long " * 30)
            await trio.sleep(1)
        (post,) = await team.after(SOON_S)
        assert post["found"] == "30 things need a person"
        assert post["content"].endswith("more\n→ mesh report"), "it fits Discord's limit whole"
        for number in range(12):
            await team.fail(f"late {number}")
            await trio.sleep(30)
        await trio.sleep(240)
        later = team.got.posts[1:]
    assert len(later) == 3
    assert [sum(f"late {n}\n" in post["text"] for post in later) for n in range(12)] == [1] * 12


async def test_what_flaps_is_told_once_and_what_recurs_is_told_again(tmp_path, clock):
    async with team_of(tmp_path, "a", NEEDS_PERSON) as team:
        member = team.member
        await member.do("redrive", node=await team.fail("passing"))
        pull, failed = await proposed(member, "pull", 1), await team.fail("failing")
        (post,) = await team.after(SOON_S)
        assert "passing" not in post["text"] and "/pull/1" in post["text"]
        for needs_person in (False, True, False, True):
            fields = [["needs_person", needs_person]]
            await member.do("pull_request_record", "lander", node=pull, fields=fields)
            assert await team.after(SOON_S) == []
        await member.do("redrive", node=failed)
        await member.do("claim", "agent", node=failed)
        await member.do("fail", "agent", node=failed, reason="no libbar")
        (post,) = await team.after(SOON_S)
        assert "no libbar" in post["text"] and "besides 1 from before" in post["found"]


async def test_holds_and_incidents_become_notices_and_other_alerts_do_not(tmp_path, clock):
    async with team_of(tmp_path, "a", NEEDS_PERSON) as team:
        for title in ("first", "second"):
            await as_lander(team.member, "hold", await delivered(team.member, title), reason="x")
            (post,) = await team.after(notifier.PAUSE_S_MIN + SOON_S)
            assert title in post["text"]
        for title in ("unchecked", "another"):
            await land(
                team.member, await delivered(team.member, title), found=True, outcome="failed"
            )
        (post,) = await team.after(2 * notifier.PAUSE_S_MIN + SOON_S)
        assert post["text"].count("pushed without a lander") == 2
        refusal = {"code": "credentials", "message": "Permission denied", "needs_person": True}
        await as_lander(team.member, "wait", await delivered(team.member, "third"), **refusal)
        assert [post["check"] for post in await team.after(200)] == ["tasks"]


@pytest.mark.full
async def test_a_dead_sender_is_replaced_and_its_return_repeats_nothing(tmp_path, clock):
    async with team_of(tmp_path, "abc", NEEDS_PERSON) as team:
        first, second, _ = team.hosts
        await team.fail("early")
        assert len(await team.after(SOON_S)) == 1
        await first.stop(is_abrupt=True)
        await team.fail("late")
        (post,) = await team.after(120)
        assert post["node"] == second.name and "early" not in post["text"]
        await team.nursery.start(first.run)
        assert await team.after(300) == []
        assert len(team.got.mails) == 2


@pytest.mark.full
async def test_each_side_of_a_partition_tells_its_own_and_healing_repeats_nothing(tmp_path, clock):
    async with team_of(tmp_path, "ab", NEEDS_PERSON) as team:
        team.network.partitions += 1
        await team.fail("one side")
        team.hosts.reverse()
        await team.fail("other side")
        posts = await team.after(120)
        assert sorted("one side" in post["text"] for post in posts) == [False, True]
        team.network.partitions -= 1
        assert await team.after(300) == []
        assert team.network.agrees()


@pytest.mark.full
async def test_an_outage_of_the_channel_loses_nothing_and_ends_in_one_message(tmp_path, clock):
    async with team_of(tmp_path, "abc", NEEDS_PERSON) as team:
        team.got.status, team.hosts[0].settings["mail_server"] = 429, "smtp://:x"
        await team.fail("lasting")
        passing = await team.fail("passing")
        await trio.sleep(300)
        assert [team.hosts[1].name in mail.get_content().split() for mail in team.got.mails] == [
            True
        ]
        await team.member.do("cancel", node=passing)
        team.got.status = 204
        (post,) = await team.after(450)
        assert "lasting" in post["text"] and "passing" not in post["text"]


async def test_a_node_that_sends_only_alerts_is_not_waited_for(tmp_path, clock):
    """Released nodes list their channels in the same way."""
    async with team_of(tmp_path, "ab", NEEDS_PERSON) as team:
        del team.hosts[0].settings["notify"]
        await trio.sleep(10)
        task = await team.hosts[0].do("create", title="task")
        await team.hosts[0].do("ask", node=task["id"], text="Which port?")
        assert [post["node"] for post in await team.after(SOON_S)] == [team.hosts[1].name]


async def test_the_report_is_sent_once_when_the_work_has_run_out(tmp_path, clock):
    async with team_of(tmp_path, "ab", FINISHED) as team:
        member = team.member
        pull, slow = await proposed(member, "pull", 1), await member.new("slow")
        await member.new("next", after=[pull])
        queued = await delivered(member, "queued")
        assert await team.after(60) == [], "a delivery is in the queue"
        await member.do("claim", "agent", node=slow)
        await land(member, queued)
        assert await team.after(60) == [], "an agent is running"
        await member.do("usage_record", "agent", node=slow, agent="codex", model="m", cost=2)
        await member.do("done", "agent", node=slow)
        (post,) = await team.after(SOON_S)
        counts = "2 done, 1 finished but waiting for a person, 1 unfinished"
        assert post["found"] == f"the work has run out: {counts}"
        for words in ("holds up 1 task", "m (codex): 1 run, $2.00; 1 landed", "slow"):
            assert words in post["text"] and words in team.got.mails[0].get_content()
        await team.hosts[0].stop()
        await team.nursery.start(team.hosts[0].run)
        own = await member.new("by hand")
        await member.do("claim", "@ana", node=own, person=True)
        await member.do("done", "@ana", node=own, person=True)
        assert await team.after(200) == [], "no agent has run since"
        assert len(team.got.mails) == 1


@pytest.mark.full
async def test_tasks_that_no_agent_takes_delay_the_report_and_futile_runs_bring_none(
    tmp_path, clock
):
    async with team_of(tmp_path, "a") as team:
        member, path = team.member, tmp_path / "notices"
        team.hosts[0].settings |= {"alerts": [f"file:{path}"], "notify": [FINISHED]}
        task = await member.new("left")
        for is_sent in (False, True):
            await member.do("claim", "agent", node=task)
            await member.do("release", "agent", node=task)
            await trio.sleep(notifier.IDLE_S - 20)
            assert path.exists() == is_sent
            await trio.sleep(60)
    (line,) = path.read_text().splitlines()
    assert json.loads(line)["found"] == "no agent takes the remaining tasks: 0 done, 1 unfinished"
