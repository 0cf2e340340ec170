"""Each control that writes has one effect, if it is tapped twice and if its response is lost."""

import itertools
import json
from collections import Counter

import pytest
import trio

from mesh.operations.specs import OPERATIONS
from tests.cli.commands.fingers import SIZES, TouchedPage
from tests.cli.commands.web_ui import Remote, browser, call, create, driver  # noqa: F401 - fixtures
from tests.mesh.features.reporting.deliveries import commit_of, deliver, land

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1_800)]
CONFLICT = "<<<<<<< concurrent edit\nred\n=======\nblue\n>>>>>>> concurrent edit\n"
AGENT = "agent"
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

    def confirming(self):
        task = self.claimed()
        question = {"key": "call", "era": "0", "confirmation": True, "text": "Refund?"}
        self.call("steps_question", node=task, session=AGENT, **question)

    def show(self, view="overview", task=""):
        self.page.go(f"{view}?under={self.project}{task and f'&task={task}'}")
        self.page.one(".heading", self.call("show", node=self.project)["title"])

    def select(self, action):
        self.task(), self.task()
        self.show("list")
        self.page.click(".group-title input")
        return [(".bulk button", action)]


@control("answer")
def yes(scene):
    scene.confirming(), scene.confirming()
    scene.show()
    return [(".inbox button", "Yes")]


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
in_the_sheet("Resume", "resume", lambda scene: scene.call("pause", node=scene.task())["id"])
in_the_sheet("Cancel task", "cancel")
in_the_sheet("Archive", "archive")
in_the_sheet("Restore", "unarchive", archived)
in_the_sheet("Waive", "dep_waive", lambda scene: scene.task(after=[scene.task(), scene.task()]))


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
    goal = scene.claimed(breakdown=True)
    subtask = {"ref": "a", "title": "a", "description": "a", "acceptance_criteria": "a"}
    scene.call("done", node=goal, session=AGENT, subtasks=json.dumps([{**subtask, "files": ["a"]}]))
    scene.show("list", goal)
    scene.page.click(".breakdown button", "Change criteria")
    scene.page.type("[name=criteria]", " and b")
    return [(".breakdown button", "Save")]


@control("update")
def move(scene):
    scene.task(), scene.task()
    scene.show("board")
    return [(".card .dots", ""), ("#menu button", "Blocked")]


@control("pause")
def pause_a_project(scene):
    scene.show("board")
    return [(".heading button", "Pause")]


@control("cancel", "cancel")
def cancel_several(scene):
    return [*scene.select("Cancel"), ("#menu button", "Cancel 2 tasks")]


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


#: Counts the page's writes by their ids, which also covers the operations that read too.
_NOTE_IDS = """
const send = window.fetch;
window.ids = {};
window.fetch = (path, options) => {
  const id = options?.headers?.["Mesh-Request"];
  if (id) ids[id] = path.split("/").at(-1);
  return send(path, options);
};
"""
_PRESS_IF_STILL_OFFERED = """
const isShown = first.checkVisibility({visibilityProperty: true});
const isSame = first.textContent.includes(arguments[0]) && JSON.stringify(first.dataset) === data;
return isShown && isSame && !first.click();
"""
_RESET = """
window.ids = {};
document.getElementById("error").textContent = "";
if (!arguments[0].closest("#notice")) document.getElementById("notice").textContent = "";
"""


def press(page, steps):
    for step in steps[:-1]:
        page.click(*step)
    return page.tap(*steps[-1])


def tap_twice(page, steps):
    tap_again = press(page, steps)
    page.until(lambda: page.texts("#notice") != [""], "the notice")
    tap_again()


def lose_the_response(page, steps):
    # A page that is cut off gets no news either, and so mostly still shows the control.
    page.run("document.getElementById('live').click()")
    note = "window.first = arguments[0]; window.data = JSON.stringify(first.dataset)"
    page.run(note, page.one(*steps[0]))
    page.lose_responses(is_lossy=True)
    press(page, steps)
    page.one("#error", "safely try again")
    page.lose_responses(is_lossy=False)
    if page.run(_PRESS_IF_STILL_OFFERED, steps[0][1]):
        for step in steps[1:]:
            page.click(*step)
        page.until(lambda: page.texts("#notice") != [""], "the second try")
    page.run("document.getElementById('live').click()")


@pytest.mark.parametrize(
    ("names", "sizes"),
    [
        pytest.param(["Pause", "comment", "new_task"], ["phone"], marks=pytest.mark.full, id="few"),
        pytest.param(CONTROLS, SIZES, marks=pytest.mark.slow, id="all"),
    ],
)
def test_a_press_has_one_effect(driver, running, names, sizes):  # noqa: F811
    page = TouchedPage(driver, call(running, "ui")["url"])
    page.run(_NOTE_IDS)
    for size, name, misuse in itertools.product(sizes, names, (tap_twice, lose_the_response)):
        print(size, name, misuse.__name__)
        page.resize(size)
        require_one_effect(Scene(running, page), name, misuse)


def require_one_effect(scene, name, misuse):
    page = scene.page
    prepare, expected = CONTROLS[name]
    steps = prepare(scene)
    page.run(_RESET, page.one(*steps[0]))
    before = writes(scene.node)

    misuse(page, steps)

    page.go("tree")
    page.one(".heading", "Tree")
    assert Counter(page.run("return ids").values()) == expected
    performed = writes(scene.node) - before
    assert performed == {it: count for it, count in expected.items() if it not in ALSO_READING}
