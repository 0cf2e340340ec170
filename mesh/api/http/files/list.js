// The list: the board's tasks as rows, for scanning and for bulk actions.

import { alertLine } from './alerts.js';
import { COLUMNS, dueDate, fetchColumns, noMatches, noTasks, owner, reason, showMore } from './cards.js';
import { h } from './dom.js';
import { isFiltered, toolbar } from './filters.js';
import { time } from './format.js';
import { count, label, priorityBadge, stageIcon, taskLink } from './parts.js';
import { need } from './rights.js';
import { bulkBar } from './selection.js';

const ORDER = ['stuck', 'review', 'claimed', 'ready', 'waiting', 'ended'];

export async function list(address) {
  const data = await fetchColumns(address);
  return [
    toolbar('List', address, data),
    alertLine(),
    !data.total ? (isFiltered(address) ? noMatches() : noTasks())
      : h('div.list', { 'data-key': 'list' }, ORDER.filter((name) => data.columns[name].count).map((name) => group(name, data.columns[name]))),
    bulkBar(),
  ];
}

const checkbox = (action, text, item) => h('label.check', {}, h('input', { type: 'checkbox', 'data-change': action, 'aria-label': text, 'data-needs': need('change', item) }));

function group(name, data) {
  const [title] = COLUMNS[name];
  return h('section', { 'data-key': name, 'aria-label': title },
    h('div.group-title', {}, checkbox('selectGroup', `Select the listed tasks: ${title}`), h('h3', {}, title, ' ', count(data.count))),
    h('ul', {}, data.tasks.map(row), showMore(name, data)));
}

const row = (task) => h('li.task-row', { 'data-key': task.id, 'data-task': task.id },
  checkbox('select', `Select ${task.title}`, task.id),
  h('code', {}, task.short), stageIcon(task.stage), taskLink(task), reason(task),
  h('span.tags', {}, priorityBadge(task.priority), task.labels.map(label)),
  h('span.meta', {}, dueDate(task), task.parent && h('span.parent', {}, task.parent), owner(task), time(task.at)));
