"""Each control that writes has one effect, if it is tapped twice and if its response is lost."""

import itertools
import json
from collections import Counter
from contextlib import contextmanager

import pytest
import trio

from mesh.operations.specs import OPERATIONS
from tests.cli.commands.fingers import SIZES, TouchedPage
from tests.cli.commands.web_ui import Remote, browser, call, create, driver  # noqa: F401 - fixtures
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.features.pruning.apart import late_results
from tests.mesh.features.reporting.deliveries import commit_of, deliver, land

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]
CONFLICT = "<<<<<<< concurrent edit\nred\n=======\nblue\n>>>>>>> concurrent edit\n"
AGENT = "agent"
#: A session with such a name is a job of `mesh work`.
JOB = "@worker-1:1"
#: The key of the question whether to repeat a `once` call.
REPEAT_KEY = "once-pay-1-unknown"
#: The page also reads with these operations.
ALSO_READING = {"review", "inbox"}
#: Each control: what shows it and returns its selector and text, and the operations of a press.
CONTROLS = {}


def control(*operations):
    def register(prepare):
        CONTROLS[prepare.__name__] = prepare, Counter(operations)
        return prepare

    return register


class Scene:
    """A project of its own for each press, in which most tasks come in pairs."""

    numbers = itertools.count()

    def __init__(self, node, page):
        self.node = node
        self.page = page
        self.project = create(node, f"Shop {next(self.numbers)}", kind="project")

    def call(self, operation, **arguments):
        return call(self.node, operation, **arguments)

    def task(self, **arguments):
        return create(self.node, "Order", under=self.project, **arguments)

    def claimed(self, **arguments):
        task = self.task(**arguments)
        self.call("claim", node=task, session=AGENT)
        return task

    def paused(self):
        return self.call("pause", node=self.task())["id"]

    def failed(self, **arguments):
        task = self.claimed(set={"max_retries": 0}, **arguments)
        self.call("fail", node=task, session=AGENT, reason="no disk")
        return task

    def delivered(self):
        task = self.claimed()
        self.call("gate_add", name="look", human=True, on=task)
        self.call("done", node=task, session=AGENT, commit=commit_of(task))
        return task

    def landing(self):
        task = self.task()
        trio.run(deliver, Remote(self.node), task)
        return task

    def planned(self):
        goal = self.claimed(breakdown=True)
        texts = {"ref": "a", "title": "a", "description": "a", "acceptance_criteria": "a"}
        self.call(
            "done", node=goal, session=AGENT, subtasks=json.dumps([{**texts, "files": ["a"]}])
        )
        return goal

    def file(self, name="notes.txt"):
        path = self.node.home.parent / name
        path.write_text(f"{name} of {self.project}")
        return str(path)

    def confirming(self, key="call"):
        task = self.claimed()
        question = {"key": key, "era": "0", "confirmation": True, "text": "Refund?"}
        self.call("steps_question", node=task, session=AGENT, **question)

    def show(self, view="overview", task=""):
        self.page.go(f"{view}?under={self.project}{task and f'&task={task}'}")
        self.page.one(".heading", self.call("show", node=self.project)["title"])

    def select(self, action, make=task):
        make(self), make(self)
        self.show("list")
        self.page.click(".group-title input")
        return [(".bulk button", action)]


@control("answer")
def yes(scene):
    scene.confirming(), scene.confirming()
    scene.show()
    return [(".inbox button", "Yes")]


@control("answer")
def repeat(scene):
    scene.confirming(REPEAT_KEY), scene.confirming(REPEAT_KEY)
    scene.show()
    return [(".inbox button", "Repeat")]


@control("answer")
def no_in_the_sheet(scene):
    scene.confirming()
    scene.show(task=scene.call("questions", under=scene.project)[0]["task"]["id"])
    return [("dialog button", "No")]


@control("answer")
def answer(scene):
    scene.call("ask", node=scene.task(), text="Which one?")
    scene.show()
    scene.page.type(".inbox textarea", "The first")
    return [(".inbox button", "Answer")]


@control("review")
def approve(scene):
    scene.delivered(), scene.delivered()
    scene.show()
    return [(".inbox button", "Approve")]


@control("comment", "review")
def approve_with_a_note(scene):
    scene.show(task=scene.delivered())
    scene.page.type(".callout textarea", "Well done")
    return [(".callout button", "Approve")]


@control("review")
def request_changes(scene):
    scene.show(task=scene.delivered())
    scene.page.type(".callout textarea", "Round up")
    return [(".callout button", "Request changes")]


@control("redrive")
def retry(scene):
    scene.failed(), scene.failed()
    scene.show()
    return [(".inbox .item button", "Retry")]


@control("redrive")
def retry_all(scene):
    scene.failed(), scene.failed()
    scene.show()
    return [(".inbox button", "Retry all failed"), ("#menu button", "Retry them")]


@control("redrive")
def retry_a_batch(scene):
    scene.failed(batch="march")
    scene.show()
    return [(".batch button", "Retry failed"), ("#menu button", "Retry them")]


@control("update")
def unblock(scene):
    scene.task(set={"status": "blocked"}), scene.task(set={"status": "blocked"})
    scene.show()
    return [(".inbox button", "Unblock")]


@control("tell", "inbox")
def reply(scene):
    scene.call("tell", to="all", text="May I?", session="fixer")
    scene.task()
    scene.show()
    scene.page.click('[aria-label^="Reply to fixer"]')
    scene.page.type(".inbox textarea", "You may")
    return [(".inbox button", "Send")]


@control("inbox")
def mark_as_read(scene):
    scene.call("tell", to="all", text="It is down", session="payer")
    scene.show()
    return [(".inbox button", "Mark all as read")]


@control("escalation_end")
def acknowledge(scene):
    scene.node.ok("escalation", "set", "@anna")
    scene.call("escalate", node=scene.failed(), reason="buy a disk")
    scene.show()
    scene.page.click(".alerts summary", "Buy a disk")
    return [(".alerts button", "Acknowledge")]


def in_the_sheet(text, operation, task=Scene.task):
    def prepare(scene):
        scene.show("list", task(scene))
        return [(".side button", text)]

    CONTROLS[text] = prepare, Counter([operation])


def with_status(status):
    return lambda scene: scene.task(set={"status": status})


def archived(scene):
    return scene.call("archive", node=scene.task())["id"]


in_the_sheet("Claim", "claim")
in_the_sheet("Release", "update", Scene.claimed)
in_the_sheet("Mark done", "update")
in_the_sheet("Reopen", "update", with_status("completed"))
in_the_sheet("Pause", "pause")
in_the_sheet("Resume", "resume", Scene.paused)
in_the_sheet("Cancel task", "cancel")
in_the_sheet("Archive", "archive")
in_the_sheet("Restore", "unarchive", archived)
in_the_sheet("Waive", "dep_waive", lambda scene: scene.task(after=[scene.task(), scene.task()]))


@control("close")
def dismiss(scene):
    scene.page.go("overview")
    scene.page.click('[aria-label="Inbox"] a', "(pruned task)")
    return [(".side button", "Dismiss")]


@control("comment")
def comment(scene):
    scene.show("list", scene.task())
    scene.page.type("dialog textarea", "Looks right")
    return [("dialog button", "Comment")]


@control("tell")
def tell(scene):
    scene.show("list", scene.claimed())
    scene.page.type(".tell textarea", "Use cents")
    return [(".tell button", "Send")]


@control("tell")
def interrupt(scene):
    scene.call("claim", node=(task := scene.task()), session=JOB)
    scene.show("list", task)
    scene.page.type(".tell textarea", "Use cents")
    return [(".tell button", "Interrupt and send")]


@control("tell")
def take_back(scene):
    scene.show("list", scene.landing())
    scene.page.type(".tell textarea", "Use cents")
    return [(".tell button", "Take back and send")]


@control("reopen")
def revert(scene):
    trio.run(land, Remote(scene.node), task := scene.landing())
    scene.show("list", task)
    scene.page.click(".revert summary")
    scene.page.type(".revert textarea", "It rounds down")
    return [(".revert button", "Revert")]


@control("tell")
def send_line_comments(scene):
    task, notes = scene.claimed(), {"a.py:1": {"code": "a = 1", "text": "Why?"}}
    scene.page.run("localStorage.setItem(...arguments)", f"mesh-notes {task}", json.dumps(notes))
    scene.show("list", task)
    return [(".notes-bar button", "Send to its agent")]


@control("create")
def new_task(scene):
    scene.show("list")
    scene.page.click("#new")
    scene.page.type("dialog [name=title]", "Draw the logo")
    return [("dialog button", "Create")]


@control("create", "file_upload", "update")
def new_task_with_a_file(scene):
    steps = new_task(scene)
    choose(scene.page, scene.file())
    return steps


@control("update")
def save(scene):
    scene.show("list", scene.task())
    scene.page.click("dialog [data-act=edit]")
    scene.page.type("dialog [name=description]", "In blue")
    return [("dialog button", "Save")]


@control("update")
def resolve(scene):
    scene.show("list", scene.task(set={"description": CONFLICT + CONFLICT.replace("red", "tan")}))
    return [(".conflict button", "Keep the left")]


@control("update")
def save_a_subtask(scene):
    scene.show("list", scene.planned())
    scene.page.click(".breakdown button", "Change criteria")
    scene.page.type("[name=criteria]", " and b")
    return [(".breakdown button", "Save")]


@control("breakdown_files", "update")
def save_a_subtask_with_files(scene):
    steps = save_a_subtask(scene)
    scene.page.type("[name=paths]", "\nb")
    return steps


@control("update")
def move(scene):
    scene.task(), scene.task()
    scene.show("board")
    return [(".card .dots", ""), ("#menu button", "Blocked")]


@control("pause")
def pause_a_project(scene):
    scene.show("board")
    return [(".heading button", "Pause")]


def for_several(text, operation, task=Scene.task):
    def prepare(scene):
        return [*scene.select(text, task), ("#menu button", f"{text} 2 tasks")]

    CONTROLS[f"{text} several"] = prepare, Counter([operation, operation])


for_several("Pause", "pause")
for_several("Resume", "resume", Scene.paused)
for_several("Retry", "redrive", Scene.failed)
for_several("Cancel", "cancel")


@control("update", "update")
def set_priorities(scene):
    return [*scene.select("Priority"), ("#menu button", "High")]


@control("update", "update")
def add_labels(scene):
    scene.page.click(*scene.select("Label")[0])
    scene.page.type("#menu input", "web")
    return [("#menu button", "Add")]


@control("unarchive")
def undo(scene):
    scene.show("list", scene.task())
    scene.page.click(".side button", "Archive")
    return [("#notice button", "Undo")]


@control("budget_set")
def set_a_budget(scene):
    scene.show("list")
    scene.page.click("#limits button", "Budget")
    scene.page.type("#menu [name=cost]", "12")
    return [("#menu button", "Set budget")]


@control("pause")
def stop_all(scene):
    scene.show("list")
    return [("#limits button", "Stop all"), ("#menu button", "Stop now")]


@control("resume")
def resume_all(scene):
    scene.show("list")
    scene.call("pause", node="/")
    return [("#limits button", "resume")]


def choose(page, path):
    page.until(lambda: [it.send_keys(path) or True for it in page.all("[type=file]")], "the picker")


def attach(scene):
    scene.show("list", scene.task())
    scene.page.click(".tabs a", "Files")
    path = scene.file()
    return lambda: choose(scene.page, path)


def drag(scene):
    scene.task(), scene.task()
    scene.show("board")
    return lambda: scene.page.drag_once("Order", "waiting")


def writes(node):
    """Return how often the node has performed each operation that writes."""
    calls = call(node, "stats")["operations"]
    return Counter(
        {
            name: timing["count"]
            for name, timing in calls.items()
            if OPERATIONS[name].effect == "write" and name not in ALSO_READING
        }
    )


#: Notes the page's writes with their ids, which also covers the operations that read too.
_NOTE_IDS = """
const send = window.fetch;
window.sent = [];
window.fetch = (path, options) => {
  const id = options?.headers?.["Mesh-Request"];
  if (id) sent.push([id, path.startsWith("/v1/files") ? "file_upload" : path.split("/").at(-1)]);
  return send(path, options);
};
"""
_PRESS_IF_STILL_OFFERED = """
const isShown = first.checkVisibility({visibilityProperty: true});
const isSame = first.textContent.includes(arguments[0]) && JSON.stringify(first.dataset) === data;
return isShown && isSame && !first.click();
"""
_HOLD_BOARD = """
const send = window.fetch;
const held = new Promise((resolve) => { window.releaseBoard = resolve; });
window.fetch = async (path, options) => {
  if (path.endsWith("/board")) await held;
  return send(path, options);
};
"""
_RESET = """
window.sent = [];
document.getElementById("error").textContent = "";
if (!arguments[0]?.closest("#notice")) document.getElementById("notice").textContent = "";
"""


def press(page, steps):
    for step in steps[:-1]:
        page.click(*step)
    return page.tap(*steps[-1])


def wait_for_notice(page):
    page.until(lambda: page.texts("#notice") != [""], "the notice")


@contextmanager
def without_news(page):
    """A page that is cut off gets no news either, and so mostly still shows the control."""
    page.run("document.getElementById('live').click()")
    yield
    page.run("document.getElementById('live').click()")


@contextmanager
def holding_the_board(page):
    """A redraw that is already due would move a card between two gestures."""
    page.run(_HOLD_BOARD)
    yield
    page.run("releaseBoard()")


@contextmanager
def losing_the_response(page):
    page.lose_responses(is_lossy=True)
    yield
    page.one("#error", "safely try again")
    page.lose_responses(is_lossy=False)


def tap_twice(page, steps):
    tap_again = press(page, steps)
    wait_for_notice(page)
    tap_again()


def lose_the_response(page, steps):
    with without_news(page):
        note = "window.first = arguments[0]; window.data = JSON.stringify(first.dataset)"
        page.run(note, page.one(*steps[0]))
        with losing_the_response(page):
            press(page, steps)
        if page.run(_PRESS_IF_STILL_OFFERED, steps[0][1]):
            for step in steps[1:]:
                page.click(*step)
            wait_for_notice(page)


def make_at_once(page, *gestures):
    """Make all the gestures before the first has its response."""
    with without_news(page):
        with page.slow_responses():
            for count, gesture in enumerate(gestures, 1):
                gesture()
                page.until(lambda n=count: page.run("return sent.length") == n, f"write {count}")
        wait_for_notice(page)


def make_twice(page, gesture):
    make_at_once(page, gesture, gesture)


def make_again_after_a_loss(page, gesture):
    with without_news(page):
        with losing_the_response(page):
            gesture()
        gesture()
        wait_for_notice(page)


def page_of(driver, node):  # noqa: F811
    page = TouchedPage(driver, call(node, "ui")["url"])
    page.run(_NOTE_IDS)
    return page


@contextmanager
def performing(scene, expected, pressed=None):
    """Require that the page asks for exactly these writes, and that the node performs each once."""
    page = scene.page
    page.run(_RESET, pressed)
    before = writes(scene.node)
    yield
    page.go("tree")
    page.one(".heading", "Tree")
    assert Counter(dict(page.run("return sent")).values()) == expected
    performed = writes(scene.node) - before
    assert performed == {it: count for it, count in expected.items() if it not in ALSO_READING}


@pytest.fixture
def pruned(machine, tmp_path):
    """A running node with a late result for each press of Dismiss."""
    trio.run(late_results, tmp_path, ["Rounded offline"] * 2 * len(SIZES))
    anna = machine("anna")
    anna.ok("up", *LOOPBACK_ONLY)
    return anna


@pytest.mark.parametrize(
    ("names", "sizes"),
    [
        pytest.param(["Pause", "comment", "new_task"], ["phone"], marks=pytest.mark.full, id="few"),
        *(pytest.param([name], SIZES, marks=pytest.mark.slow, id=name) for name in CONTROLS),
    ],
)
def test_a_press_has_one_effect(driver, request, names, sizes):  # noqa: F811
    node = request.getfixturevalue("pruned" if "dismiss" in names else "running")
    page = page_of(driver, node)
    for size, name, misuse in itertools.product(sizes, names, (tap_twice, lose_the_response)):
        print(size, name, misuse.__name__)
        page.resize(size)
        scene = Scene(node, page)
        prepare, expected = CONTROLS[name]
        steps = prepare(scene)
        with performing(scene, expected, page.one(*steps[0])):
            misuse(page, steps)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("prepare", "operation", "sizes"),
    [
        pytest.param(attach, "file_upload", SIZES, id="attach"),
        # A phone shows one column at a time, so its cards move only by their menu.
        pytest.param(drag, "update", ["desktop"], id="drag"),
    ],
)
def test_a_gesture_has_one_effect(driver, running, prepare, operation, sizes):  # noqa: F811
    page = page_of(driver, running)
    for size, misuse in itertools.product(sizes, (make_twice, make_again_after_a_loss)):
        print(size, misuse.__name__)
        page.resize(size)
        scene = Scene(running, page)
        gesture = prepare(scene)
        with performing(scene, {operation: 1}), holding_the_board(page):
            misuse(page, gesture)


@pytest.mark.slow
def test_a_file_that_is_chosen_during_an_upload_is_attached_too(driver, running):  # noqa: F811
    scene = Scene(running, page := page_of(driver, running))
    choose_first = attach(scene)
    with performing(scene, {"file_upload": 2}):
        make_at_once(page, choose_first, lambda: choose(page, scene.file("more.txt")))
        page.until(lambda: len(page.all(".file")) == 2, "both files")
