"""`examples/assistant` has a bad day on three hosts. The mock provider and the mock bank count."""

import os
import shutil
import signal
import subprocess
import sys
import threading
import uuid
from collections import defaultdict
from contextlib import ExitStack, suppress
from pathlib import Path

import httpx
import pytest

from tests.acceptance import netns
from tests.acceptance.machine import REPOSITORY, wait_equal
from tests.browser import Page, chromium
from tests.soak.assistant.customers import APOLOGY
from tests.soak.assistant.outside import END, Outside
from tests.soak.assistant.transcript import Transcript
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(900)]
EXAMPLE = REPOSITORY / "examples/assistant"
MARKUP = "<img src=x onerror=\"document.title='hacked'\"><b>Hello</b>"
#: The second version breaks each reply, and each refund that has been approved.
BUGS = {
    "model(task.tenant, prompt)": "model(prompt)",
    "receipt = pay(task.tenant, order)": 'raise mesh.Fail("no such order")',
}
WAIT_S_MAX = 120
#: Notes each number of times that the chat shows a text.
COUNT_COPIES = """
const chat = document.querySelector("#chat");
const find = () => [...chat.querySelectorAll("p")].filter((p) => p.textContent === arguments[0]);
window.copies = new Set();
const observer = new MutationObserver(() => copies.add(find().length));
observer.observe(chat, {childList: true, subtree: true});
"""


class Service:
    """The example's processes, what the mocks have seen, and the calls of customers and staff."""

    def __init__(self, hosts, address, folder, stack):
        self.hosts = hosts
        self.seen = defaultdict(list)
        self.outside = stack.enter_context(Outside(address, self._note, delay_s=0.01).serving())
        self.http = stack.enter_context(httpx.Client(timeout=WAIT_S_MAX, trust_env=False))
        self.processes = {}
        self._folder = folder
        stack.callback(self.stop, *hosts)
        for version in ("1", "2"):
            shutil.copytree(EXAMPLE, folder / version)
        code = (EXAMPLE / "assistant.py").read_text()
        for sound, broken in BUGS.items():
            assert sound in code
            code = code.replace(sound, broken)
        (folder / "2/assistant.py").write_text(code)

    def _note(self, event, **facts):
        self.seen[event].append(facts)

    def start(self, *hosts, version="1"):
        for host in hosts:
            variables = {
                **host.environment(),
                **self.outside.environment,
                "OPENAI_API_KEY_hooli": "of hooli",
                "MESH_WORKER_VERSION": version,
                "NODE_NAME": host.name,
                "WEB_HOST": host.address,
            }
            with (self._folder / f"{host.name}.log").open("a") as log:
                self.processes[host] = subprocess.Popen(
                    [*host.prefix, sys.executable, "main.py"],
                    cwd=self._folder / version,
                    env=variables,
                    stdout=log,
                    stderr=log,
                )
        for host in hosts:
            until(lambda host=host: is_serving(self.http, self.url(host)), f"the page of {host}")

    def stop(self, *hosts, number=signal.SIGKILL):
        processes = [self.processes.pop(host) for host in hosts if host in self.processes]
        for host in hosts:
            host.kill()  # closes the test's own connection
        for process in processes:
            process.send_signal(number)
        return [process.wait(WAIT_S_MAX) for process in processes]

    def deploy(self, version):
        assert self.stop(*self.hosts, number=signal.SIGTERM) == [143] * len(self.hosts)
        self.start(*self.hosts, version=version)

    def url(self, host):
        return f"http://{host.address}:8000"

    def request(self, host, method, path, **body):
        url = f"{self.url(host)}/customers/{path}"
        return self.http.request(method, url, json=body or None).raise_for_status().json()

    def say(self, host, chat, text, key=None):
        self.request(host, "POST", chat, text=text, key=key or uuid.uuid4().hex)

    def reply(self, host, chat, question):
        """Send a question, and return its whole reply."""
        self.say(host, chat, question)
        transcript = Transcript()
        with self.http.stream("GET", f"{self.url(host)}/customers/{chat}") as response:
            for line in response.iter_lines():
                transcript.take(line)
                if (text := dict(transcript.turns).get(question, "")).endswith((END, APOLOGY)):
                    return text
        raise AssertionError(f"the stream has ended with {transcript.turns}")

    def hold(self, question):
        """Let each reply to *question* stand still after its first token, until `set` is called."""
        return self.outside.holds.setdefault(question, threading.Event())

    def calls(self, question):
        return [call for call in self.seen["model"] if call["question"] == question]

    def payments(self, order):
        return sum(payment["order"] == order for payment in self.seen["paid"])

    def question(self, host, customer, order):
        def find():
            with suppress(httpx.HTTPStatusError):  # until the host has heard of the customer
                questions = self.request(host, "GET", customer)["questions"]
                return [it for it in questions if it["text"] == f"Refund order {order}?"]

        return until(find, f"the question about order {order} on {host}")[0]["id"]

    def approve(self, host, customer, order):
        question = self.question(host, customer, order)
        self.request(host, "POST", f"{customer}/questions/{question}", text="yes", employee="ann")

    def wait_for_stage(self, task, stage):
        wait_equal(self.hosts, within_s=WAIT_S_MAX)
        for host in self.hosts:
            until(lambda host=host: host.call("show", node=task)["stage"] == stage, stage)


def until(condition, what):
    return wait_until(condition, what, within_s=WAIT_S_MAX)


def is_serving(http, url):
    with suppress(httpx.TransportError):
        return http.get(url).is_success
    return False


class ChatPage(Page):
    def say(self, text):
        self.type("input", f"{text}\n")

    def wait_for_last(self, ending):
        """Wait until the last paragraph has this ending, and return all of them."""

        def find():
            texts = self.texts("main p")
            return texts if texts and texts[-1].endswith(ending) else None

        return self.until(find, f"a reply that ends with {ending!r}")

    def photograph(self, name):
        if folder := os.environ.get("SCREENSHOTS"):
            for width, height in ((390, 844), (1280, 800)):
                size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
                self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
                self.driver.save_screenshot(Path(folder, f"assistant-{name}-{width}.png"))


@pytest.fixture
def service(tmp_path):
    if reason := netns.skip_reason():
        pytest.skip(reason)
    with ExitStack() as stack:
        lan = netns.Lan(tmp_path)
        stack.callback(lan.clean)
        keeper, *others = hosts = lan.build(["a", "b", "c"])
        service = Service(hosts, stack.enter_context(lan.on_switch()), tmp_path, stack)
        service.driver = stack.enter_context(chromium())
        service.start(keeper)
        for host in others:
            host.env["MESH_TICKET"] = keeper.call("invite")["ticket"]
        service.start(*others)
        keeper.mesh("update", "/Assistant", "--majority-of", "a,b,c")
        yield service


@pytest.mark.netns
def test_the_assistant_outlives_a_bad_day(service):
    a_chat_in_the_browser(service)
    an_impatient_customer(service)
    a_flood(service)
    a_revoked_key(service)
    a_spent_budget(service)
    a_bad_deployment(service)
    a_killed_host(service)
    a_split(service)
    a_split_in_which_both_sides_work(service)
    an_erased_customer(service)

    assert sorted(payment["order"] for payment in service.seen["paid"]) == [1, 2, 3, 4, 5]


def a_chat_in_the_browser(service):
    a, b, c = service.hosts
    chat = "acme/chats/first"
    service.say(a, chat, "Twice", key="one")
    service.say(c, chat, "Twice", key="one")
    page = ChatPage(service.driver, service.url(b))
    page.wait_for_last(END)
    page.say(MARKUP)
    (call,) = until(lambda: service.calls(MARKUP), "the call")
    assert page.wait_for_last(call["text"])[2:] == [MARKUP, call["text"]]
    assert page.all("main img, main b") == []

    service.hold("Stop me")
    page.say("Stop me")
    page.wait_for_last("Stop me ")
    page.click("#stop")
    # The conversation goes on while its refund waits.
    page.say("REFUND 1")
    page.one("li", "Refund order 1?")
    page.photograph("chat")
    for number in range(7):
        last = service.reply(c, chat, f"Turn {number}")
    assert service.payments(1) == 0
    page.click("li button:enabled", "yes")
    until(lambda: service.payments(1), "the refund")

    whole = page.wait_for_last(last)
    assert whole[::2] == ["Twice", MARKUP, "Stop me", "REFUND 1", *(f"Turn {n}" for n in range(7))]
    assert whole[5] == "Stop me "
    assert len(service.seen["model"]) == 11
    page.driver.refresh()
    assert page.wait_for_last(last) == whole
    page.one("#refunds", "Your refund of order 1 has been paid")
    page.driver.get("about:blank")


def an_impatient_customer(service):
    page = ChatPage(service.driver, f"{service.url(service.hosts[0])}/?chat=second")
    service.hold("Too slow")
    page.say("Too slow")
    page.wait_for_last("Too slow ")
    page.run("window.online = fetch; window.fetch = () => Promise.reject(new TypeError())")
    for text in ("One", "Two"):
        page.say(text)
    page.one("#notice", "Trying again")
    page.run("window.fetch = online")
    page.say("Three")
    page.until(lambda: page.texts("#notice") == [""], "the end of the outage")
    assert page.texts("#waiting p") == ["One", "Two", "Three"]
    page.photograph("waiting")
    page.click("#stop")

    (call,) = until(lambda: service.calls("Three"), "the last call")
    texts = page.wait_for_last(call["text"])
    assert texts[::2] == ["Too slow", "One", "Two", "Three"]
    assert [text.endswith(END) for text in texts[1::2]] == [False, True, True, True]
    assert page.texts("#waiting p") == []
    service.request(service.hosts[0], "DELETE", "acme/chats/second")
    page.say("Still there?")
    assert page.one("#notice", "Sorry").text == "Sorry, that is not possible now."
    assert page.one("input").get_property("value") == "Still there?"
    page.driver.get("about:blank")


def a_flood(service):
    a, b, c = service.hosts
    hold = service.hold("Flood")
    for number in range(12):
        service.say(a, f"globex/chats/{number}", "Flood")
        if number == 1:
            until(lambda: len(service.calls("Flood")) == 2, "two calls")

    assert service.reply(b, "quiet/chats/first", "Me too").endswith(END)
    assert len(service.calls("Flood")) == 2
    for number in range(8, 12):
        service.request(a, "DELETE", f"globex/chats/{number}")
    wait_equal(service.hosts, within_s=WAIT_S_MAX)
    hold.set()
    assert service.reply(c, "globex/chats/7", "The last").endswith(END)
    until(lambda: len(service.calls("Flood")) >= 8, "the flood's calls")
    assert len(service.calls("Flood")) == 8


def a_revoked_key(service):
    a, b, _ = service.hosts
    service.outside.revoked_keys.add("of hooli")
    assert service.reply(a, "hooli/chats/first", "Revoked") == APOLOGY
    assert service.reply(b, "quiet/chats/first", "Unaffected").endswith(END)
    assert service.seen["refused"] == [{"question": "Revoked"}] * 3
    service.outside.revoked_keys.clear()
    assert service.reply(b, "hooli/chats/first", "Renewed").endswith(END)


def a_spent_budget(service):
    a, b, _ = service.hosts
    a.mesh("budget", "set", "/Assistant/hooli", "--cost", "0.00001", "--per", "30d")
    until(lambda: not a.call("list", under="/Assistant/hooli", stage="running"), "the stop")
    wait_equal(service.hosts, within_s=WAIT_S_MAX)
    service.say(b, "hooli/chats/first", "Too dear")
    service.request(b, "POST", "hooli/returns/2")
    page = ChatPage(service.driver, f"{service.url(b)}/?customer=hooli")
    page.one("#why", "budget")
    page.one("li", "Refund order 2?")
    page.photograph("budget")
    page.click("li button:enabled", "yes")
    until(lambda: service.payments(2), "the refund")
    assert service.calls("Too dear") == []

    a.mesh("budget", "set", "/Assistant/hooli", "--cost", "5", "--per", "30d")
    page.wait_for_last(until(lambda: service.calls("Too dear"), "the call")[0]["text"])
    page.driver.get("about:blank")


def a_bad_deployment(service):
    a, b, c = service.hosts
    refund = service.request(a, "POST", "acme/returns/3")
    page = ChatPage(service.driver, service.url(b))
    before = page.wait_for_last(service.calls("Turn 6")[-1]["text"])
    service.deploy("2")
    service.approve(b, "acme", 3)
    assert service.reply(c, "acme/chats/first", "In version 2") == APOLOGY
    service.wait_for_stage(refund, "failed")

    service.deploy("1")
    a.mesh("redrive", "/Assistant", "--worker-version", "2")
    last = service.reply(c, "acme/chats/first", "In version 1")
    service.wait_for_stage(refund, "done")
    assert service.payments(3) == 1
    # The page has lost its connection twice.
    assert page.wait_for_last(last) == [*before, "In version 2", APOLOGY, "In version 1", last]
    assert last.endswith(END)
    page.driver.get("about:blank")


def a_killed_host(service):
    hold = service.hold("Outlive it")
    service.say(service.hosts[0], "acme/chats/first", "Outlive it")
    (first,) = until(lambda: service.calls("Outlive it"), "the call")
    (victim,) = (host for host in service.hosts if host.address == first["caller"])
    survivor = next(host for host in service.hosts if host is not victim)
    page = ChatPage(service.driver, service.url(survivor))
    page.wait_for_last("Outlive it ")
    page.run(COUNT_COPIES, "Outlive it")
    service.stop(victim)
    hold.set()

    (second,) = until(lambda: service.calls("Outlive it")[1:], "the second call")
    texts = page.wait_for_last(second["text"])
    assert texts[-2:] == ["Outlive it", second["text"]]
    assert (texts.count("Outlive it"), len(service.calls("Outlive it"))) == (1, 2)
    assert page.run("return [...copies]") == [1]
    page.photograph("takeover")
    page.driver.get("about:blank")
    service.start(victim)


def a_split(service):
    """Only the majority works, and the other host still takes webhooks, answers and messages."""
    a, b, c = service.hosts
    refund = service.request(a, "POST", "acme/returns/4")
    for host in service.hosts:
        service.question(host, "acme", 4)
    c.drop([a, b])
    for host in (c, a):
        assert service.request(host, "POST", "acme/returns/4") == refund
        service.approve(host, "acme", 4)
        service.say(host, "split/chats/first", "On both sides", key="both")
    until(lambda: service.payments(4) and service.calls("On both sides"), "the majority's work")
    c.pass_all()

    service.wait_for_stage(refund, "done")
    assert service.reply(c, "split/chats/first", "Together").endswith(END)
    assert (service.payments(4), len(service.calls("On both sides"))) == (1, 1)


def a_split_in_which_both_sides_work(service):
    """Each side creates the refund, runs it and has it approved. Only `once` keeps them apart."""
    a, b, c = service.hosts
    a.mesh("update", "/Assistant", "--set", "when_apart=continue")
    wait_equal(service.hosts, within_s=WAIT_S_MAX)
    c.drop([a, b])
    (refund,) = {service.request(host, "POST", "acme/returns/5") for host in (a, c)}
    for host in (c, a):
        service.approve(host, "acme", 5)
    until(lambda: service.payments(5), "the refund")
    until(lambda: "pay 5" in str(c.call("why", node=refund)), "the minority's wait")
    c.pass_all()

    service.wait_for_stage(refund, "done")
    assert service.payments(5) == 1


def an_erased_customer(service):
    a, _, c = service.hosts
    secret = "My card is 4111-secret"
    service.reply(c, "leaver/chats/first", secret)
    service.request(c, "POST", "leaver/returns/6")
    service.question(c, "leaver", 6)
    wait_equal(service.hosts, within_s=WAIT_S_MAX)
    texts = [secret, "Refund order 6?"]
    assert all(files_with([text], host) for text in texts for host in service.hosts)

    service.wait_for_stage(service.request(c, "DELETE", "leaver"), "done")
    for host in service.hosts:
        wait_until(
            lambda host=host: not files_with(texts, host),
            f"the erasure on {host}",
            details=lambda host=host: files_with(texts, host),
        )
    with pytest.raises(httpx.HTTPStatusError, match="409"):
        service.say(c, "leaver/chats/first", "Back again")
    assert service.reply(a, "acme/chats/first", "Still here").endswith(END)


def files_with(texts, host):
    found = []
    for path in host.path.rglob("*"):
        # A pruning replaces files meanwhile.
        with suppress(FileNotFoundError):
            if path.is_file() and any(text.encode() in path.read_bytes() for text in texts):
                found.append(path)
    return found
