// The form that creates or edits an item.

import { ApiError, call, upload, write } from './api.js';
import { isImage, picture } from './attachments.js';
import { button, draw, h, island, notify, showError } from './dom.js';
import { discard, hasDraft, keep, seenIn } from './drafts.js';
import { bytes } from './format.js';
import { PRIORITIES, select } from './parts.js';
import { refresh, route, toTask, written } from './router.js';

const sheet = document.getElementById('sheet');
const sheetContent = document.getElementById('inside');
const TEXTS = new Set(['title', 'description', 'acceptance_criteria']);
const LISTS = new Set(['labels', 'assignees', 'depends_on']);
const EDITABLE = [...TEXTS, ...LISTS, 'priority', 'due', 'under'];
const KINDS = ['task', 'project', 'folder', 'document', 'issue'];
const PROJECTS_MAX = 100;
const LAST_PROJECT_KEY = 'mesh-project';
/** A new task is deferred until its files have arrived, so that no worker starts without them. */
const UPLOADING = ['not_before', 'in 365 days'];
/** The key of the last form. Its state below lasts as long as its draft. */
let formKey;
let edited;
/** The parent with which the form has opened. Its path may also fit a sibling with the same title. */
let firstParent;
/** The arguments of a creation whose response is missing, and the values that it had. */
let unanswered;
/** Whether `edited` is a task that this form has created and deferred. */
let isHeld;
/** The files to upload, by name. */
const chosen = new Map();
/** Those of them that `edited` has already. */
const attached = new Set();
/** The saves that are uploading files. Leaving the page would lose those, so the browser asks first. */
let uploading = 0;
addEventListener('beforeunload', (event) => {
  if (uploading > 0) event.preventDefault();
});

/** The id of a project that is linked to a repository: the one last used here, or else the first. */
export async function defaultProject() {
  const ids = (await call('list', { kind: 'project', limit: PROJECTS_MAX, answer: 'short' })).map(({ id }) => id);
  const links = await call('link_show', { nodes: ids });
  const linked = ids.filter((_, index) => links[index]);
  return linked.find((id) => id === localStorage.getItem(LAST_PROJECT_KEY)) ?? linked[0];
}

/** The text of each input for an existing item. */
const valuesOf = ({ title = '', priority, fields = {} } = {}) => ({
  title,
  description: fields.description ?? '',
  acceptance_criteria: fields.acceptance_criteria ?? '',
  priority: String(priority ?? 2),
  labels: (fields.labels ?? []).join(', '),
  assignees: (fields.assignees ?? []).join(', '),
  due: localTime(fields.due),
  depends_on: (fields.depends_on ?? []).map((id) => id.slice(0, 10)).join(', '),
});

export async function openForm({ task, under }) {
  const parentId = task ? task.parent : under ?? await defaultProject();
  const [items, parent] = await Promise.all([
    call('tree', { depth: 3, limit: 500 }).catch(() => []),
    parentId ? call('show', { node: parentId }) : null,
  ]);
  sheet.dataset.form = 'open';
  firstParent = parent;
  const values = { ...valuesOf(task), under: parent?.path ?? '/' };
  const input = (text, name, attributes) => h('label', {}, text, h('input', { name, value: values[name], autocomplete: 'off', ...attributes }));
  const form = h('form.editor', { 'data-submit': 'save', 'data-key': task ? `edit task ${task.id}` : `new task ${under}` },
    h('div.top', {}, h('h2', { id: 'sheet-title' }, task ? 'Edit' : 'New task'),
      button('.ghost.close', 'closeForm', '✕', {}, { 'aria-label': 'Close' })),
    input('Title', 'title', { required: true, maxlength: 1000 }),
    h('label', {}, 'Description (Markdown)', h('textarea', { name: 'description', rows: 6 }, values.description)),
    h('label', {}, 'Acceptance criteria', h('textarea', { name: 'acceptance_criteria', rows: 3, placeholder: 'One on each line' }, values.acceptance_criteria)),
    !task && h('label.choice', {}, h('input', { type: 'checkbox', name: 'goal' }), 'It is a goal: an agent first plans its subtasks'),
    h('label.upload', {}, 'Files: choose, drop or paste them', h('input', { type: 'file', multiple: true, 'data-change': 'chooseFiles' })),
    h('ul.chosen'),
    h('div.pair', {},
      !task && h('label', {}, 'Kind', select({ name: 'kind' }, KINDS.map((kind) => [kind, kind]), 'task')),
      h('label', {}, 'Priority', select({ name: 'priority' }, [...PRIORITIES.entries()], values.priority))),
    h('div.pair', {},
      input('Assignees', 'assignees', { placeholder: 'Separated by commas' }),
      input('Due', 'due', { placeholder: 'fri 17:00, in 3 days' })),
    h('div.pair', {},
      input('Parent', 'under', { list: 'places' }),
      input('Labels', 'labels', { placeholder: 'Separated by commas' })),
    h('datalist', { id: 'places' }, items.filter((item) => item.children || !item.stage).map(({ path }) => h('option', { value: path }))),
    input('Depends on', 'depends_on', { placeholder: 'Ids or paths, separated by commas' }),
    h('div.actions', {}, h('button.primary', {}, task ? 'Save' : 'Create'), button('', 'closeForm', 'Cancel', { discards: true })));
  // The draft of a save that is still uploading has become an item.
  if (uploading > 0) discard(form);
  if (task || form.dataset.key !== formKey || !hasDraft(form)) {
    [edited, isHeld, unanswered] = [task, false, null];
    chosen.clear();
    attached.clear();
  }
  formKey = form.dataset.key;
  if (hasDraft(form)) form.firstChild.after(h('p.meta', {}, 'This has the changes that you have not saved. Cancel discards them.'));
  // A spreadsheet's cells come as text and as a picture, and the text is what was meant.
  form.addEventListener('paste', (event) => ['text/plain', 'text/html'].every((type) => event.clipboardData.getData(type)) || take(event, event.clipboardData));
  form.addEventListener('drop', (event) => take(event, event.dataTransfer));
  form.addEventListener('dragover', (event) => event.dataTransfer.types.includes('Files') && event.preventDefault());
  sheetContent.replaceChildren(form);
  choose();
  if (!sheet.open) sheet.showModal();
  form.elements.title.focus();
}

function take(event, { files }) {
  if (files.length > 0) event.preventDefault();
  choose(files);
}

function choose(files = []) {
  for (const file of files) {
    // Browsers give every pasted image the same name.
    let { name } = file;
    for (let number = 2; chosen.has(name); number += 1) name = file.name.replace(/(\.[^.]*)?$/, `-${number}$1`);
    chosen.set(name, new File([file], name, file));
  }
  draw(sheetContent.querySelector('.chosen'), [...chosen].map(([name, file]) => h('li', { 'data-key': `chosen ${name}` },
    isImage(file) && island('span', file, async (element) => element.append(await picture(file, name))),
    h('code', {}, name), h('span.meta', {}, bytes(file.size)),
    button('.ghost', 'dropFile', '✕', { name }, { 'aria-label': `Remove ${name}` }))));
}

function leaveForm() {
  delete sheet.dataset.form;
  sheetContent.replaceChildren();
}

/** Take back the task that waits for its files, unless they are still being sent. The draft keeps what it had. */
async function withdraw() {
  if (!isHeld || uploading > 0) return;
  const node = edited.id;
  [edited, isHeld, unanswered] = [null, false, null];
  attached.clear();
  await write('cancel', { node, reason: 'its files were not attached' });
  if ((await call('show', { node })).actions.includes('archive')) await write('archive', { node });
  written();
}

// The event is queued, so the sheet may be showing something else by now.
sheet.addEventListener('close', () => sheet.open || withdraw().catch(showError));

export const actions = {
  new: () => openForm({ under: route().under }),
  async closeForm({ dataset, form }) {
    await withdraw();
    if (dataset.discards) discard(form);
    if (!route().task) return sheet.close();
    leaveForm();
    return refresh();
  },
  chooseFiles(input) {
    choose(input.files);
    input.value = '';
  },
  dropFile({ dataset }) {
    chosen.delete(dataset.name);
    choose();
  },
  /** After a failed upload or a lost response, the next try goes on with the item that exists by then. */
  async save(form) {
    const [isNew, files] = [Boolean(form.elements.kind), [...chosen.values()].filter((file) => !attached.has(file))];
    if (!edited) edited = await create(form);
    const warnings = await update(edited.id, form);
    const [{ id }, mustRelease] = [edited, isHeld];
    uploading += 1;
    try {
      for (const file of files) {
        notify(`Uploading ${file.name}…`);
        await upload(id, file).catch((error) => {
          throw Object.assign(error, { message: `${file.name} is not attached${mustRelease ? ', so the task waits' : ''}: ${error.message}` });
        });
        if (chosen.get(file.name) === file) attached.add(file);
      }
      if (mustRelease) await write('update', { node: id, set: [[UPLOADING[0], null]] });
      if (edited?.id === id) isHeld = false;
    } finally {
      uploading -= 1;
    }
    // The draft may by now be that of a form which was opened during the upload.
    if (form.isConnected || sheetContent.firstChild?.dataset.key !== form.dataset.key) discard(form);
    if (form.isConnected) leaveForm();
    notify([isNew ? 'Created' : 'Saved', ...warnings].join('. '));
    if (isNew) location.hash = toTask(id);
    written();
  },
};

/** A date or time for the node, which reads it in the browser's zone. */
function instant(text) {
  if (!text.trim() || text.endsWith(']')) return text.trim();
  if (!/^\d{4}-\d\d-\d\d \d\d:\d\d$/.test(text)) return `${text} [${Intl.DateTimeFormat().resolvedOptions().timeZone}]`;
  const date = new Date(text.replace(' ', 'T'));
  // A browser takes 30 February for a day in March.
  if (Number.isNaN(date.getTime()) || localTime(date) !== text) throw new Error(`There is no such date or time: ${text}`);
  return date.toISOString();
}

/** Each line of a new item's criteria is one of a list, unless it is indented. */
const asList = (text) => text.trim().replace(/^(?=\S)(?![-*] |\d+[.)] )/gm, '- ');

const split = (text) => text.split(',').map((part) => part.trim()).filter(Boolean);

function localTime(at) {
  if (!at) return '';
  const shifted = new Date(new Date(at) - new Date(at).getTimezoneOffset() * 60_000);
  return shifted.toISOString().slice(0, 16).replace('T', ' ');
}

/** Create the item. If an earlier try has had no response, repeat that one, since it may have succeeded. */
async function create(form) {
  const criteria = form.elements.acceptance_criteria;
  criteria.value = asList(criteria.value);
  const values = Object.fromEntries(new FormData(form));
  unanswered ??= { values, args: creation(values) };
  const { values: sent, args } = unanswered;
  const { data: item } = await write('create', args).catch((error) => {
    if (error instanceof ApiError) unanswered = null;
    throw error;
  });
  isHeld = args.set.includes(UPLOADING);
  for (const name of EDITABLE) keep(form.elements[name], sent[name]);
  localStorage.setItem(LAST_PROJECT_KEY, item.parent);
  return item;
}

function creation({ title, description, acceptance_criteria: criteria, goal, kind, priority, under, labels, assignees, due, depends_on: after }) {
  const set = [['description', description], ['acceptance_criteria', criteria], ['labels', split(labels)], ['assignees', split(assignees)], ['due', instant(due)]]
    .filter(([, value]) => value.length);
  const what = goal ? { kind: 'task', breakdown: true } : { kind };
  const mustHold = what.kind === 'task' && chosen.size > 0;
  return { title, ...what, priority, set: mustHold ? [...set, UPLOADING] : set, after: split(after), under: under === firstParent?.path ? firstParent.id : under };
}

/** Write what was changed here, all or nothing, and keep what others have changed. Returns the warnings. */
async function update(node, form) {
  const changed = EDITABLE.map((name) => form.elements[name]).filter((field) => field.value !== seenIn(field));
  const args = { node, set: [], add: [], remove: [], seen: [] };
  for (const field of changed) {
    const { name, value } = field;
    if (name === 'under') args.under = value;
    else if (LISTS.has(name)) {
      const [before, after] = [split(seenIn(field)), split(value)];
      args.add.push(...after.filter((one) => !before.includes(one)).map((one) => [name, one]));
      args.remove.push(...before.filter((one) => !after.includes(one)).map((one) => [name, one]));
    } else args.set.push([name, (name === 'due' ? instant(value) : value) || null]);
    if (TEXTS.has(name)) args.seen.push([name, seenIn(field)]);
  }
  if (!args.under && args.set.length + args.add.length + args.remove.length === 0) return [];
  const { warnings = [] } = await write('update', args).catch(async (error) => {
    if (error.code !== 'conflict' || !changed.includes(form.elements.title)) throw error;
    keep(form.elements.title, (await call('show', { node })).title);
    throw Object.assign(error, { hint: 'save again to replace it' });
  });
  for (const field of changed) keep(field, field.value);
  return warnings;
}
