// Keyboard shortcuts.

import { h, openMenu } from './dom.js';
import { route, to } from './router.js';
import { clear, toggle } from './selection.js';
import { NAVIGATION, views } from './sidebar.js';

const HELP = [
  ['j k', 'Next or previous task'],
  ['h l', 'Previous or next column'],
  ['Enter', 'Open the task'],
  ['x', 'Select the task'],
  ['c', 'Create a task'],
  ['f', 'Filter'],
  ['/', 'Search'],
  ['Ctrl Enter', 'Send the text'],
  ['Esc', 'Close, or clear the selection'],
];

const links = (container) => [...container.querySelectorAll('[data-nav]')].filter((link) => link.checkVisibility());

function step(offset) {
  const all = links(document.getElementById('main'));
  const current = document.activeElement.closest('li, [data-nav]');
  const index = all.findIndex((link) => current?.contains(link));
  all[index < 0 ? 0 : index + offset]?.focus();
}

function stepColumn(offset) {
  const columns = [...document.querySelectorAll('.column')].map(links).filter((column) => column.length);
  const index = columns.findIndex((column) => column.includes(document.activeElement));
  const target = columns[index < 0 ? 0 : index + offset];
  target?.[Math.min(columns[index]?.indexOf(document.activeElement) ?? 0, target.length - 1)].focus();
}

const showHelp = () => openMenu(document.querySelector('.shortcuts'), 'Keyboard shortcuts', h('dl.keys', {},
  [...HELP, ...views().map(([, [name, key]]) => [`g ${key}`, `Go to ${name}`])].map(([keys, text]) => [h('dt', {}, keys.split(' ').map((key) => h('kbd', {}, key))), h('dd', {}, text)])));

const KEYS = {
  j: () => step(1),
  k: () => step(-1),
  h: () => stepColumn(-1),
  l: () => stepColumn(1),
  x: () => document.activeElement.closest('[data-task]') && toggle(document.activeElement.closest('[data-task]')),
  c: () => document.getElementById('new').click(),
  f: () => document.getElementById('filter')?.focus(),
  '/': () => document.querySelector('#search input').focus(),
  '?': showHelp,
  Escape: clear,
};

let previousKey;
document.addEventListener('keydown', (event) => {
  const { key, target } = event;
  if (event.isComposing) return;
  if (key === 'Enter' && (event.ctrlKey || event.metaKey)) target.form?.requestSubmit();
  const isTyping = target.matches('input:not([type="checkbox"]), textarea, select');
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open], :popover-open')) return;
  const view = previousKey === 'g' && Object.keys(NAVIGATION).find((name) => NAVIGATION[name][1] === key);
  previousKey = key;
  if (view) location.hash = to({ view, under: route().under }, {});
  else if (key in KEYS) KEYS[key]();
  else return;
  event.preventDefault();
});

export const actions = { shortcuts: showHelp };
