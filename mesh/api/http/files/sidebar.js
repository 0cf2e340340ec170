// The navigation: views, projects, swarms, batches and saved views.

import { latestBatches, toBatch } from './batches.js';
import { button, closeMenu, draw, h, notify, openPrompt } from './dom.js';
import { hasRepositories } from './features.js';
import { isObstacle } from './outcomes.js';
import { icon } from './parts.js';
import { allowedAmong, need } from './rights.js';
import { background, refresh, to } from './router.js';
import { tenantSearch } from './tenants.js';

/** Each view with its name, its key after `g`, and its icon. */
export const NAVIGATION = {
  overview: ['Overview', 'o', 'M2 9l1.8-5.5h8.4L14 9v3.5H2zM2 9h3.5l1 1.5h3l1-1.5H14'],
  board: ['Board', 'b', 'M2.5 2.5h4v11h-4zM9.5 2.5h4v7h-4z'],
  list: ['List', 'l', 'M6 4h7.5M6 8h7.5M6 12h7.5M2.7 4h.1M2.7 8h.1M2.7 12h.1'],
  graph: ['Graph', 'd', 'M1.5 6.2H5v3.6H1.5zM11 2h3.5v3.5H11zM11 10.5h3.5V14H11zM5 8h3M11 3.7H8v8.6h3'],
  queue: ['Merge queue', 'q', 'M2.5 4h6M2.5 8h6M2.5 12h6M12 3.5v9M10 10.5l2 2 2-2'],
  mesh: ['Mesh', 'm', 'M8 2.5 13.5 12.5h-11zM8 2.5v6.3M2.5 12.5 8 8.8l5.5 3.7'],
  tree: ['Tree', 't', 'M3 2.5v9.5h4M3 6.5h4M9.5 6.5h4M9.5 12h4'],
};
const SAVED_KEY = 'mesh-views';
/** The decisions whose rights are asked for. Further ones count like the last of these. */
const TRIED_MAX = 200;
const SAVED_MAX = 30;
const PROJECTS_MAX = 20;

/** The entries of `NAVIGATION` that apply to this mesh, and that of the `current` view. */
export const views = (current) => Object.entries(NAVIGATION).filter(([name]) => name !== 'queue' || name === current || hasRepositories());

const savedViews = () => JSON.parse(localStorage.getItem(SAVED_KEY) ?? '[]');
const currentView = () => to({ task: null, tab: null, attempt: null, log: null, more: null, limit: null });

export function drawSidebar({ view, under, key }) {
  const root = background('root', 'show', { node: '/', answer: 'short' });
  const projects = background('projects', 'list', { kind: 'project', limit: PROJECTS_MAX, answer: 'short' }) ?? [];
  const swarms = background('swarms', 'swarm_list', { limit: PROJECTS_MAX }) ?? [];
  const decisions = waitingDecisions();
  const saved = savedViews();
  const scopedView = view in NAVIGATION && view !== 'mesh' ? view : 'board';
  const scope = ({ id, title, has_tenants: hasTenants }) => h('li', { 'data-key': `scope ${id}` },
    h('a', { href: to({ view: scopedView, under: id }, {}), 'aria-current': id === under && 'true' }, h('span', {}, title)),
    hasTenants && tenantSearch({ id, title }));
  if (root) document.getElementById('name').textContent = root.title;
  document.title = `${decisions ? `(${decisions}) ` : ''}${NAVIGATION[view]?.[0] ?? { batch: key, tenants: 'Tenants' }[view] ?? 'Search'} · ${root?.title ?? 'Mesh'}`;
  draw(document.getElementById('sidebar'), [
    h('ul', {}, views(view).map(([name, [title, , path]]) => h('li', {},
      h('a', { href: to({ view: name, under }, {}), 'aria-current': name === view && 'page' },
        icon(path), title, name === 'overview' && decisions > 0 && h('span.count', {}, `${decisions.toLocaleString()} to decide`))))),
    group('Projects', projects.map(scope)),
    group('Swarms', swarms.map(scope)),
    group('Batches', latestBatches().map((batch) => h('li', { 'data-key': `batch ${batch.under.id} ${batch.key}` },
      h('a', { href: toBatch(batch), title: `In ${batch.under.title}`, 'aria-current': batch.under.id === under && batch.key === key && 'page' }, h('span', {}, batch.key))))),
    group('Saved views', saved.map(([name, href]) => h('li', {},
      h('a', { href, 'aria-current': href === currentView() && 'true' }, h('span', {}, name)),
      button('.ghost', 'removeView', '✕', { name }, { 'aria-label': `Remove the view ${name}` })))),
    button('.ghost.shortcuts', 'shortcuts', ['Shortcuts', h('kbd', {}, '?')]),
  ]);
}

const group = (title, items) => items.length > 0 && h('div.group', { 'data-key': title }, h('h2', {}, title), h('ul', {}, items));

/** The number of questions, reviews and obstacles that wait for a person, and that the caller may settle. */
function waitingDecisions() {
  // A request for files is also a question.
  const reviews = (background('reviews', 'review') ?? []).filter(({ awaits }) => awaits.includes('person'));
  const questions = (background('questions', 'questions') ?? []).filter(({ task }) => !reviews.some(({ id }) => id === task.id));
  const needs = [
    ...(background('obstacles', 'causes') ?? []).filter(isObstacle).map(({ tasks }) => need('change', tasks[0]?.id ?? '/')),
    ...reviews.map(({ id }) => need('approve', id)),
    ...questions.map(({ task, id }) => need('answer', task.id, id)),
  ];
  const tried = needs.slice(0, TRIED_MAX);
  const allowed = allowedAmong('decisions', tried);
  return tried.filter((one) => allowed.has(one)).length + (allowed.has(tried.at(-1)) ? needs.length - tried.length : 0);
}

function store(views) {
  localStorage.setItem(SAVED_KEY, JSON.stringify(views.slice(-SAVED_MAX)));
  refresh();
}

export const actions = {
  nameView: (anchor) => openPrompt(anchor, 'Name of the view', 'saveView', 'Save'),
  saveView({ text: { value } }) {
    closeMenu();
    store([...savedViews().filter(([name]) => name !== value), [value, currentView()]]);
    notify('View saved in this browser');
  },
  removeView: ({ dataset }) => store(savedViews().filter(([name]) => name !== dataset.name)),
};
