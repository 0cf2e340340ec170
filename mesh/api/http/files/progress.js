// The totals of `mesh report`: how far the tasks are, which have cost most, and how each model has done.

import { h } from './dom.js';
import { hasRepositories } from './features.js';
import { costOf, money, plural, time } from './format.js';
import { panel, taskLink } from './parts.js';

const SHARES = [['done', 'done', 'good'], ['awaiting_person', 'finished, waiting for a person', 'accent'], ['unfinished', 'unfinished', 'plain']];

/** A bar of parts, each with a name, a count and a tone. */
export const shareBar = (parts) => h('div.shares', { 'aria-hidden': 'true' }, parts.filter(([, count]) => count > 0).map(([name, count, tone]) => {
  const element = h('span', { 'data-tone': tone, 'data-key': `${name} ${count}` });
  // The page's policy allows no style attribute.
  element.style.flexGrow = count;
  return element;
}));

export function progress({ work, batches = [] }) {
  const toCome = batches.reduce((sum, { size, tasks, open }) => sum + (open > 0 && size > tasks ? size - tasks : 0), 0);
  const shares = SHARES.filter(([name]) => work[name] > 0);
  return shares.length > 0 && h('section.progress', { 'data-key': 'progress', 'aria-label': 'Progress' },
    shareBar(shares.map(([name, , tone]) => [name, work[name], tone])),
    h('p', {}, h('span', {}, h('b', {}, `${work.percent}%`), ` of ${plural(work.tasks - work.cancelled, 'task')}`, toCome > 0 && `, with ${toCome.toLocaleString()} more to come`),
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

/** What the agents have last reported of their subscriptions, and the usage limits that they have met. */
export const allowances = ({ allowances: windows, usage_limits: limits }) => windows.length + limits.length > 0 && panel('Allowances', null, h('ul.rows', {},
  windows.map(({ agent, machine, name, used_percent: used }) => h('li', {},
    h('div.body', {}, `${agent} on ${machine} (${name})`), h('span.meta', {}, `${Math.round(used)}% used`))),
  limits.map(({ agent, machine, at }) => h('li', {}, h('div.body', {}, `${agent} on ${machine} reached a usage limit`), time(at)))));

const modelColumns = () => Object.entries(COLUMNS).filter(([name]) => name !== 'Landed' || hasRepositories());

export const models = (report) => report.models.length > 0 && panel('Models', null, h('table', {},
  h('thead', {}, h('tr', {}, ['Model', ...modelColumns().map(([name]) => name)].map((name) => h('th', { scope: 'col' }, name)))),
  h('tbody', {}, report.models.map((row) => h('tr', {},
    h('th', { scope: 'row' }, [row.agent, row.model].filter(Boolean).join(' · ')),
    modelColumns().map(([name, value]) => h('td', { 'data-name': name }, value(row))))))));
