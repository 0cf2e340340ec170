// Making a Worknode, and changing one.

import { ask } from './api.js';
import { h, say, wrong } from './dom.js';
import { refresh, route, to } from './loop.js';

const sheet = document.getElementById('sheet');
const inside = document.getElementById('inside');
const PRIORITIES = ['0 critical', '1 high', '2 medium', '3 low', '4 some day'];
const LISTS = new Set(['labels', 'assignees', 'depends_on']);
const KINDS = ['task', 'project', 'folder', 'document', 'issue'];
let edited;

export async function openForm({ task, under }) {
  edited = task;
  sheet.dataset.form = 'open';
  const place = task?.parent ?? under;
  const [places, parent] = await Promise.all([
    ask('tree', { depth: 3, limit: 500 }).catch(() => []),
    place ? ask('show', { node: place }) : null,
  ]);
  const options = places.filter((one) => one.children || !['task', 'subtask'].includes(one.kind));
  const fields = task?.fields ?? {};
  const form = h('form', { 'data-edit': '' },
    h('div.top', {}, h('h2', { id: 'sheet-title' }, task ? 'Change it' : 'New'),
      h('button.close', { type: 'button', 'data-act': 'leave', 'aria-label': 'Close' }, '✕')),
    h('label', {}, 'Title', h('input', { name: 'title', required: true, maxlength: 1000, value: task?.title ?? '', autofocus: true, autocomplete: 'off' })),
    h('label', {}, 'Description', h('textarea', { name: 'description', rows: 6 }, fields.description ?? '')),
    h('div.pair', {},
      !task && select('kind', 'Kind', KINDS.map((one) => [one, one]), 'task'),
      select('priority', 'Priority', PRIORITIES.map((text, n) => [n, text]), task ? task.priority ?? 2 : 2)),
    h('div.pair', {},
      h('label', {}, 'For whom', h('input', { name: 'assignees', placeholder: 'ada, ben', value: (fields.assignees ?? []).join(', '), autocomplete: 'off' })),
      h('label', {}, 'Due', h('input', { name: 'due', value: day(fields.due), placeholder: 'fri 17:00, in 3 days', autocomplete: 'off' }))),
    h('label', {}, 'Stands in', h('input', { name: 'under', list: 'places', value: parent?.path ?? '/', autocomplete: 'off' }),
      h('datalist', { id: 'places' }, options.map((one) => h('option', { value: one.path })))),
    h('label', {}, 'Labels, with commas', h('input', { name: 'labels', value: (fields.labels ?? []).join(', '), autocomplete: 'off' })),
    h('label', {}, 'After: ids or paths, with commas', h('input', { name: 'depends_on', value: (fields.depends_on ?? []).map((id) => id.slice(0, 10)).join(', '), autocomplete: 'off' })),
    h('div.acts', {}, h('button.main', {}, task ? 'Save' : 'Create'),
      h('button', { type: 'button', 'data-act': 'leave' }, 'Cancel')));
  inside.replaceChildren(form);
  if (!sheet.open) sheet.showModal();
  form.elements.title.focus();
}

const select = (name, title, choices, chosen) => h('label', {}, title, h('select', { name }, choices.map(([value, text]) =>
  h('option', { value, selected: value === chosen }, text))));

export const acts = {
  new: () => openForm({ under: route().under }),
  leave() {
    if (!edited) return sheet.close();
    delete sheet.dataset.form;
    inside.replaceChildren();
    return refresh();
  },
};

sheet.addEventListener('submit', async (event) => {
  if (!('edit' in event.target.dataset)) return;
  event.preventDefault();
  const given = read(event.target);
  try {
    const id = edited ? await change(edited, given) : await create(given);
    delete sheet.dataset.form;
    inside.replaceChildren();
    say(edited ? 'Saved' : 'Created');
    if (edited) refresh();
    else if (location.hash === to({ task: id })) refresh();
    else location.hash = to({ task: id });
  } catch (error) {
    wrong(error);
  }
});

/** What stands in the form; a day and time is meant in the browser's zone, words in the node's. */
function read(form) {
  const given = Object.fromEntries(new FormData(form));
  if (!/^\d{4}-\d\d-\d\d \d\d:\d\d$/.test(given.due) || given.due === day(edited?.fields.due)) return given;
  return { ...given, due: new Date(given.due.replace(' ', 'T')).toISOString() };
}

const list = (text) => text.split(',').map((one) => one.trim()).filter(Boolean);

/** A time as people write it here. */
function day(at) {
  if (!at) return '';
  const local = new Date(new Date(at) - new Date(at).getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, 16).replace('T', ' ');
}

async function create({ title, description, kind, priority, under, labels, assignees, due, depends_on: after }) {
  const set = [['description', description], ['labels', list(labels)], ['assignees', list(assignees)], ['due', due]]
    .filter(([, value]) => value.length);
  const made = await ask('create', { title, kind, priority, set, after: list(after), under });
  return made.id;
}

/** Only what was changed here: others may have written the rest meanwhile. */
async function change(task, given) {
  const { fields } = task;
  const before = {
    title: task.title, description: fields.description ?? '', priority: String(task.priority ?? 2),
    labels: (fields.labels ?? []).join(', '), assignees: (fields.assignees ?? []).join(', '), due: day(fields.due), depends_on: (fields.depends_on ?? []).map((id) => id.slice(0, 10)).join(', '),
  };
  const set = Object.keys(before).filter((name) => given[name] !== before[name])
    .map((name) => [name, LISTS.has(name) ? list(given[name]) : given[name] || null]);
  if (set.length) await ask('update', { node: task.id, set });
  const place = task.path.split('/').slice(0, -1).join('/') || '/';
  if (task.parent && given.under !== place) await ask('move', { node: task.id, under: given.under });
  return task.id;
}
