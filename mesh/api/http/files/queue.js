// The merge queues: their order, what is being checked where, and the state of each target.

import { staleLine } from './alerts.js';
import { call } from './api.js';
import { h } from './dom.js';
import { sentence, time } from './format.js';
import { stripEscapes } from './log.js';
import { tag, waitText } from './outcomes.js';
import { empty, panel, stageIcon, taskLink, viewHeading } from './parts.js';
import { pullBadge, pullReason, stackIcon, stacked } from './pulls.js';

export async function queue({ under }) {
  const { of, queues, stale } = await call('report', { node: under, queue: true });
  return [
    viewHeading('Merge queue', under && of),
    staleLine(stale),
    queues.length ? h('div.page', { 'data-key': 'queues' }, queues.map((item) => target(item, queues)))
      : empty('Nothing is waiting to land', ['Tasks appear here when ', h('code', {}, 'mesh work --land'), ' has delivered them.']),
  ];
}

function target({ repository, branch, failing, repair, problems, count, tasks }, all) {
  const isAmbiguous = all.filter((other) => other.branch === branch).length > 1;
  return panel(isAmbiguous ? `${branch} of repository ${repository?.slice(0, 8)}` : branch, count,
    h('ul.inbox', {},
      problems.length ? problems.map((problem) => h('li.item', {}, stageIcon('failed', { 'aria-hidden': 'true' }), h('div.body', {},
        waitText(problem),
        problem.code === 'target_failing' && [
          repair && h('p', {}, 'Repair: ', taskLink(repair)),
          failing.output && h('details', {}, h('summary.meta', {}, `Output on ${failing.by}, `, time(failing.at)),
            h('pre.output', { tabindex: '0' }, stripEscapes(failing.output))),
        ])))
        : h('li.meta', {}, 'No failure of the target is known.'),
      stacked(tasks.map((task, index) => ({ ...task, place: index + 1 }))).map(row),
      count > tasks.length && h('li.none', {}, `and ${(count - tasks.length).toLocaleString()} more`)));
}

/** A delivery with a pull request, or one that is stacked on it. */
export const pullRow = ({ wait, pull_request: pull, below, depth, ...task }) => h('li.item', { 'data-key': task.id, 'data-depth': depth },
  below ? stackIcon(below) : stageIcon(wait?.needs_person ? 'review' : 'landing', { 'aria-hidden': 'true' }),
  h('div.body', {}, taskLink(task), wait && wait.code !== 'queued' && h('p.summary', {}, sentence(pullReason(wait)))),
  pull && pullBadge(pull));

function row(task) {
  const { wait, below, depth, pull_request: pull } = task;
  if (wait?.code === 'pull_request' || (below && wait?.code === 'queued')) return pullRow(task);
  const isChecking = wait?.code === 'checking';
  // The failing target is described once, above the tasks.
  const isObstacle = wait && !['checking', 'queued', 'target_failing'].includes(wait.code);
  return h('li.item', { 'data-key': task.id, 'data-depth': depth }, below ? stackIcon(below) : h('span.place', {}, String(task.place)),
    h('div.body', {},
      h('div.line', {}, taskLink(task), task.is_repair && tag('repair', 'accent'),
        wait && h('span.meta', {}, isChecking ? `${wait.by}, started ` : wait.since && 'began ', wait.since && time(wait.since))),
      isObstacle && waitText(wait)),
    pull && pullBadge(pull),
    wait && tag(sentence(wait.code.replaceAll('_', ' ')), isChecking ? 'accent' : wait.needs_person ? 'bad' : 'plain'));
}
