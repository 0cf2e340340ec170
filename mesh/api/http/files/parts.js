// Small elements that several views share.

import { h, svg } from './dom.js';
import { sentence } from './format.js';
import { to, toTask } from './router.js';

const RING = 'M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2';
/** Each stage has a shape as well as a colour: [name, outline, filled part]. */
export const STAGES = {
  waiting: ['Waiting', RING],
  ready: ['Ready', RING],
  running: ['Running', RING, 'M8 4.5a3.5 3.5 0 0 1 0 7z'],
  needs_answer: ['Needs answer', `${RING}M6.3 6.6a1.7 1.7 0 1 1 2.4 1.5q-.7.3-.7.8M8 11v.01`],
  review: ['In review', RING, 'M8 8V4.5A3.5 3.5 0 1 1 4.5 8z'],
  landing: ['Landing', `${RING}M8 5.2v5.3M5.8 8.4 8 10.6l2.2-2.2`],
  done: ['Done', `${RING}M5.5 8.2l1.8 1.8 3.2-3.7`],
  paused: ['Paused', `${RING}M6.6 6v4M9.4 6v4`],
  failed: ['Failed', `${RING}M6 6l4 4M10 6l-4 4`],
  cancelled: ['Cancelled', `${RING}M4 12l8-8`],
};
export const PRIORITIES = ['Critical', 'High', 'Medium', 'Low', 'Backlog'];

export const icon = (outline, filled, attributes = {}) =>
  svg('svg.icon', { viewBox: '0 0 16 16', width: 16, height: 16, 'aria-hidden': 'true', ...attributes },
    svg('path', { d: outline }), filled && svg('path.filled', { d: filled }));

export function stageIcon(stage, attributes = {}) {
  const [name, outline, filled] = STAGES[stage] ?? ['', 'M4 2h5l3 3v9H4zM9 2v3h3'];
  const label = name ? { role: 'img', 'aria-label': name, 'aria-hidden': null } : {};
  return icon(outline, filled, { 'data-stage': stage, ...label, ...attributes });
}

/** The stage of a task, or else the status or kind of an item. */
export const stageBadge = ({ stage, status, kind }) => h('span.stage', {},
  stage && stageIcon(stage, { 'aria-hidden': 'true' }),
  STAGES[stage]?.[0] ?? sentence((status ?? kind ?? '').replace('_', ' ')));

export const taskLink = ({ id, title, short, tenant }, tab) =>
  h('a.title', { href: toTask(id, tab), draggable: 'false', 'data-nav': true }, tenant && `${tenant} › `, title || short || id);

export function label(name) {
  const hue = [...name].reduce((sum, letter) => (sum * 31 + letter.codePointAt(0)) % 9973, 0) % 6;
  return h('span.label', { 'data-hue': hue }, name);
}

export const priorityBadge = (priority) => priority !== 2 && PRIORITIES[priority]
  && h('span.priority', { 'data-priority': priority }, PRIORITIES[priority]);

export const count = (number) => h('span.count', {}, number.toLocaleString());

/** The heading of a view. `under` is the item to which it is narrowed, if any. */
export function viewHeading(title, under, ...controls) {
  return h('div.heading', { 'data-key': 'heading' },
    h('h2', {}, under && [h('span.scope', {}, under.title), h('span.scope', { 'aria-hidden': 'true' }, '›')], title),
    under && h('a.link', { href: to({ under: null }) }, 'Show all'),
    h('div.controls', {}, controls));
}

export function panel(title, number, ...content) {
  return h('section.panel', { 'data-key': `panel ${title}`, 'aria-label': title },
    h('h3', {}, title, ' ', number != null && count(number)), content);
}

const ROWS_MAX = 100;

/** A panel with a table, or with the text `none` if there are no rows. */
export const table = (title, names, rows, none) => panel(title, rows.length,
  rows.length === 0 ? h('p.none', {}, none) : h('table', {},
    h('thead', {}, h('tr', {}, names.map((name) => h('th', { scope: 'col' }, name)))),
    h('tbody', {}, rows.slice(0, ROWS_MAX).map((cells) => h('tr', {},
      cells.map((cell, index) => (index ? h('td', { 'data-name': names[index] }, cell) : h('th', { scope: 'row' }, cell))))))),
  rows.length > ROWS_MAX && h('p.none', {}, `and ${(rows.length - ROWS_MAX).toLocaleString()} more`));

export const figure = (name, value, note, tone) => h('div.figure', { 'data-tone': tone },
  h('dt', {}, name), h('dd', {}, h('b', {}, value), h('span', {}, note)));

export const empty = (title, ...lines) =>
  h('div.empty', {}, h('h3', {}, title), lines.map((line) => h('p', {}, line)));

/** Links that each set the parameter `name` of the address to one of `choices`. */
export const segments = (name, choices, current) => h('div.segments', {},
  Object.entries(choices).map(([value, text]) =>
    h('a', { href: to({ [name]: value }), 'aria-current': value === current && 'true' }, text)));

export const select = (attributes, choices, chosen) => h('select', attributes,
  choices.map(([value, text]) => h('option', { value, selected: String(value) === String(chosen ?? '') }, text)));

/** A form with one text area, which is submitted to the action `act`. */
export function composer(act, key, prompt, controls, data = {}) {
  const form = h('form.composer', { 'data-submit': act, 'data-key': `${act} ${key}` },
    h('textarea', { name: 'text', rows: 2, required: true, placeholder: prompt, 'aria-label': prompt }),
    h('div.actions', {}, controls));
  Object.assign(form.dataset, data);
  return form;
}
