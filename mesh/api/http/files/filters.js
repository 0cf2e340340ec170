// The filters of the board and the list. They are part of the address, so a view can be shared.

import { latestBatches, toBatch } from './batches.js';
import { button, h } from './dom.js';
import { hasRepositories } from './features.js';
import { PRIORITIES, STAGES, select, viewHeading } from './parts.js';
import { need } from './rights.js';
import { to } from './router.js';

const NAMES = ['text', 'stage', 'priority', 'label', 'assignee'];
const TYPING_MS = 200;
/** The labels and assignees of all cards seen so far, so that filtering does not shrink the choice. */
const seen = { label: new Set(), assignee: new Set() };

export const isFiltered = (address) => NAMES.some((name) => address[name]);

export const filterArguments = (address) => Object.fromEntries(NAMES.filter((name) => address[name])
  .map((name) => [name, name === 'priority' ? Number(address[name]) : address[name]]));

/** The heading and the filter bar above the result of `board`. */
export function toolbar(title, address, { under, paused, columns }) {
  for (const task of Object.values(columns).flatMap(({ tasks }) => tasks)) {
    task.labels.forEach((name) => seen.label.add(name));
    task.assignees.forEach((name) => seen.assignee.add(String(name)));
  }
  const known = (name) => [...new Set([...seen[name], address[name]])].filter(Boolean).sort().map((value) => [value, value]);
  const filter = (name, text, choices) => choices.length > 0 && select(
    { name, 'aria-label': text, 'data-change': 'filter', 'data-key': name, 'data-active': Boolean(address[name]) },
    [['', text], ...choices], address[name]);
  return [
    viewHeading(title, address.under && under, paused && h('span.warn', {}, 'Paused: no new tasks start'),
      button('', paused ? 'resume' : 'pause', paused ? 'Resume' : address.under ? 'Pause' : 'Pause all', { node: under.id, needs: need(paused ? 'resume' : 'pause', under.id) })),
    h('div.filters', { 'data-key': 'filters', role: 'group', 'aria-label': 'Filters' },
      h('input', { id: 'filter', type: 'search', value: address.text ?? '', placeholder: 'Filter by title', 'aria-label': 'Filter by title', maxlength: 200 }),
      filter('stage', 'Stage', Object.entries(STAGES).filter(([stage]) => stage !== 'landing' || hasRepositories()).map(([stage, [name]]) => [stage, name])),
      filter('priority', 'Priority', [...PRIORITIES.entries()]),
      filter('label', 'Label', known('label')),
      filter('assignee', 'Assignee', known('assignee')),
      latestBatches().length > 0 && select({ 'aria-label': 'Batch', 'data-change': 'openBatch', 'data-key': 'batch' },
        [['', 'Batch'], ...latestBatches().map((batch) => [toBatch(batch), `${batch.key} in ${batch.under.title}`])]),
      isFiltered(address) && [
        h('a.link', { href: to(Object.fromEntries(NAMES.map((name) => [name, null]))) }, 'Clear'),
        button('.ghost', 'nameView', 'Save view'),
      ]),
  ];
}

let typingTimer;
document.addEventListener('input', ({ target }) => {
  if (target.id !== 'filter') return;
  clearTimeout(typingTimer);
  typingTimer = setTimeout(() => target.isConnected && location.replace(to({ text: target.value })), TYPING_MS);
});

export const actions = {
  openBatch({ value }) {
    if (value) location.hash = value;
  },
  filter({ name, value }) {
    location.hash = to({ [name]: value });
  },
};
