// The totals of `mesh report`: how far the tasks are, which have cost most, and how each model has done.

import { h } from './dom.js';
import { costOf, money, plural } from './format.js';
import { panel, taskLink } from './parts.js';

const SHARES = [['done', 'done', 'good'], ['awaiting_person', 'finished, waiting for a person', 'accent'], ['unfinished', 'unfinished', 'plain']];

export function progress({ work }) {
  const shares = SHARES.filter(([name]) => work[name] > 0);
  const part = ([name, , tone]) => {
    const element = h('span', { 'data-tone': tone, 'data-key': `${name} ${work[name]}` });
    // The page's policy allows no style attribute.
    element.style.flexGrow = work[name];
    return element;
  };
  return shares.length > 0 && h('section.progress', { 'data-key': 'progress', 'aria-label': 'Progress' },
    h('div.shares', { 'aria-hidden': 'true' }, shares.map(part)),
    h('p', {}, h('span', {}, h('b', {}, `${work.percent}%`), ` of ${plural(work.tasks - work.cancelled, 'task')}`),
      shares.map(([name, text, tone]) => h('span.share', { 'data-tone': tone }, h('b', {}, work[name].toLocaleString()), ` ${text}`))));
}

const COLUMNS = {
  Runs: ({ usage }) => usage.runs.toLocaleString(),
  Cost: ({ usage }) => costOf(usage) ?? '–',
  // An interrupted run is no failure.
  Landed: ({ landed, failed }) => (landed + failed ? `${Math.floor(100 * landed / (landed + failed))}%` : '–'),
};

export const costliest = (report) => report.costliest.length > 0 && panel('Costliest tasks', null, h('ul.rows', {},
  report.costliest.map((task) => h('li', { 'data-key': task.id }, taskLink(task),
    h('span.meta', {}, `${money(task.estimated_cost_usd)} in ${plural(task.runs, 'run')}`)))));

export const models = (report) => report.models.length > 0 && panel('Models', null, h('table', {},
  h('thead', {}, h('tr', {}, ['Model', ...Object.keys(COLUMNS)].map((name) => h('th', { scope: 'col' }, name)))),
  h('tbody', {}, report.models.map((row) => h('tr', {},
    h('th', { scope: 'row' }, [row.agent, row.model].filter(Boolean).join(' · ')),
    Object.entries(COLUMNS).map(([name, value]) => h('td', { 'data-name': name }, value(row))))))));
