"""For each role and stage, a task's page offers the node's actions, and each of them works."""

from functools import partial

import pytest
import trio

from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import Remote, browser, call, driver, node  # noqa: F401 - fixtures
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.features.reporting.scenes import ROLES, SCENES, task_in
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(1200)]

HELPERS = """
const { call } = await import(new URL('api.js', document.querySelector('script').src));
const until = async (find) => {
  for (const end = Date.now() + 60000; Date.now() < end;) {
    const found = find();
    if (found) return found;
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
  throw new Error(`not seen: ${find}`);
};
const sheet = document.getElementById('sheet');
const one = (selector) => sheet.querySelector(selector);
const open = async (node, tab) => {
  const { short, actions } = await call('show', { node });
  location.hash = `#/search?task=${node}&tab=${tab}`;
  await until(() => one('.top code')?.textContent === short && one(`[data-key="pane ${tab}"]`));
  return actions;
};
const actionOf = ({ dataset }) => dataset.needs.split(' ')[0];
const controls = () => [...sheet.querySelectorAll('[data-needs]')];
"""
#: Returns the actions of a task's view, and those that its page has a control for.
OFFERED = """
const listed = await open(task, 'activity');
const offered = controls().map(actionOf);
await open(task, 'files');
return [listed, [...new Set([...offered, ...controls().map(actionOf)])]];
"""
#: Presses a control as a person would, and returns the error that the page then shows.
PRESS = """
await open(task, action === 'attach' ? 'files' : 'activity');
const control = controls().find((it) => actionOf(it) === action);
const [notice, error] = ['notice', 'error'].map((id) => document.getElementById(id));
notice.textContent = error.textContent = '';
const form = control.form ?? control.querySelector('form');
if (form) form.text.value = 'Because';
if (action === 'attach') {
  const input = control.querySelector('input');
  const chosen = new DataTransfer();
  chosen.items.add(new File(['Notes'], 'notes.txt'));
  input.files = chosen.files;
  input.dispatchEvent(new Event('change', { bubbles: true }));
} else (control.querySelector('button') ?? control).click();
if (action === 'edit' || action === 'create') {
  const editor = await until(() => one('form.editor'));
  editor.elements.title.value = 'Changed';
  editor.requestSubmit();
}
await until(() => notice.textContent || error.textContent);
const isOpened = () => one('h2')?.textContent === 'Changed';
if (action === 'create') await until(() => error.textContent || isOpened());
if (action === 'archive') await until(() => error.textContent || !location.hash.includes(task));
const problem = error.textContent;
one('form.editor [data-discards]')?.click();
return problem;
"""


def run(page, script, task, action=""):
    body = f"const [task, action] = arguments; return (async () => {{ {HELPERS} {script} }})()"
    return page.run(body, task, action)


@pytest.mark.parametrize("role", tiered(ROLES, quick=0, full=2))
def test_every_offered_control_works_and_none_is_missing(driver, node, machine, role):  # noqa: F811
    member = machine("ben")
    member.ok("join", node.ok("invite", "--role", role)["ticket"], "--name", "ben", *LOOPBACK_ONLY)
    page = Page(driver, call(member, "ui")["url"], "search")
    driver.set_script_timeout(120)

    def new_tasks(scene, count):
        tasks = [trio.run(partial(task_in, Remote(node), scene)) for _ in range(count)]
        call(node, "sync", wait=True)
        return tasks

    refused = []
    for scene in SCENES:
        [task] = new_tasks(scene, 1)
        listed, offered = run(page, OFFERED, task)
        assert sorted(offered) == sorted(listed), scene
        if scene == "commit_in_review":
            look(page, f"actions-{role}")
        for action, task in zip(listed, new_tasks(scene, len(listed)), strict=True):
            if error := run(page, PRESS, task, action):
                refused.append((scene, action, error))
    assert refused == []
