// Problems of the mesh, grouped into one line that expands.

import { button, h } from './dom.js';
import { duration, sentence, time } from './format.js';
import { need } from './rights.js';
import { background, perform, route, toTask } from './router.js';

const ALERTS_MAX = 50;
/** A region's data may be stale after this long without a heartbeat. */
const QUIET_S = 60;

/** The problems that the health checks with these names have found. */
export const healthProblems = (accept) => (background('health', 'health') ?? [])
  .filter(({ check }) => accept(check)).flatMap(({ problems }) => problems);

/** The warning with which a view begins if the node may lack what other machines have done. */
export const staleLine = (stale) => stale && h('p.alerts.stale', { 'data-key': 'stale', role: 'status' },
  h('b', {}, `${sentence(stale.message)}.`),
  stale.as_of && [' Latest news from another machine: ', time(stale.as_of), '.']);

/** Whether a region has a machine that has neither stopped cleanly nor been removed. */
const isExpected = ({ region }) => background('heartbeats', 'heartbeats')?.some((beat) => beat.region === region && !beat.absence);

/** The line of the whole mesh. A tenant's page has only its own alerts. */
export function alertLine() {
  const { under } = route();
  const scope = under && background('scope', 'show', { node: under, answer: 'short' });
  if (under && !scope) return null;
  const tenant = scope?.tenant && under;
  const raised = background('alerts', 'list', { under: tenant || undefined, kind: 'alert', status: 'raised', limit: ALERTS_MAX }) ?? [];
  const problems = [
    // Questions are in the inbox, and an unreachable peer raises an alert of its own.
    ...raised.filter(({ title }) => !title.startsWith('Question on ')).map(({ id, title, fields }) =>
      ({ id, found: title, remedy: fields.remedy, task: fields.related?.[0] })),
    ...healthProblems((check) => !tenant && check !== 'peers'),
    ...(background('regions', 'regions') ?? []).filter((region) => !tenant && region.heard_s > QUIET_S && isExpected(region)).map((region) => ({
      found: `no news from ${region.region || 'the default region'} for ${duration(region.heard_s)}`,
      remedy: 'claims there may have changed',
    })),
  ];
  return problems.length > 0 && h('details.alerts', { 'data-key': 'alerts' },
    h('summary', {}, h('b', {}, problems.length === 1 ? '1 alert' : `${problems.length} alerts`),
      h('span', {}, problems.map(({ found }) => sentence(found)).join(' · '))),
    h('ul', {}, problems.map(({ id, found, remedy, task }) => h('li', {},
      h('span', {}, sentence(found), remedy && h('span.muted', {}, ` — ${remedy}`)),
      task && [
        h('a.link', { href: toTask(task) }, 'Open task'),
        button('', 'acknowledge', 'Acknowledge', { alert: id, needs: need('acknowledge', id) }, { 'aria-label': `Acknowledge: ${found}` }),
      ]))));
}

export const actions = {
  acknowledge: ({ dataset }) => perform('escalation_end', { alert: dataset.alert }, 'Escalation ended'),
};
