// The batches of `mesh report`: how far each is, its pace and cost, and why its tasks have failed.

import { progressChart } from './charts.js';
import { button, h } from './dom.js';
import { duration, money, plural } from './format.js';
import { panel, taskLink } from './parts.js';
import { shareBar } from './progress.js';
import { need } from './rights.js';
import { background, to } from './router.js';

/** The address of a batch's page. */
export const toBatch = ({ key, under }) => to({ view: 'batch', under: under.id, key }, {});

/** The latest batches, once they have arrived. */
export const latestBatches = () => background('batches', 'batch_list') ?? [];

export const earlierInputs = (tasks, size) => size != null && size < tasks
  && h('p.meta', {}, `These ${tasks.toLocaleString()} tasks include those of the batch's earlier runs. Its latest run had ${plural(size, 'input')}.`);

function outlook({ per_minute: pace, left_s: left, cost_usd: cost, expected_cost_usd: expected }) {
  return [
    pace != null && `${pace.toLocaleString([], { maximumFractionDigits: pace < 10 ? 1 : 0 })} tasks a minute`,
    left > 0 && `about ${duration(left)} left`,
    cost != null && (expected > cost ? `${money(cost)} so far, about ${money(expected)} in all` : money(cost)),
  ].filter(Boolean).join(' · ');
}

function batch(one) {
  const { key, under, size, tasks, done, failed, cancelled, failures } = one;
  const rest = (one.is_cancelled ? tasks : size ?? tasks) - done - failed - cancelled;
  const unexplained = failed + one.retrying - failures.reduce((sum, { count }) => sum + count, 0);
  return h('li.batch', { 'data-key': `${under.id} ${key}` },
    h('div.line', {}, h('a.title', { href: toBatch(one) }, key), h('span.meta', {}, `in ${under.title}`, one.is_cancelled && ', cancelled'),
      failed > 0 && button('.ghost', 'askToRetry', 'Retry failed', { node: under.id, batch: key, needs: need('change', under.id) }, { 'aria-label': `Retry the failed tasks of ${key}` })),
    shareBar([['done', done, 'good'], ['failed', failed, 'bad'], ['rest', rest + cancelled, 'plain']]),
    h('p', {}, h('b', {}, `${done.toLocaleString()} of ${(size ?? tasks).toLocaleString()}`), size == null && ' so far', ' done',
      failed > 0 && `, ${failed.toLocaleString()} failed`, one.retrying > 0 && `, ${one.retrying.toLocaleString()} being retried`, cancelled > 0 && `, ${cancelled.toLocaleString()} cancelled`),
    h('p.meta', {}, outlook(one)),
    earlierInputs(tasks, one.latest_size),
    one.overdue && h('p.failure', {}, taskLink(one.overdue.task), ` has run for ${duration(one.overdue.seconds)}, far longer than the others`),
    one.overdue?.count > 1 && h('p.affected', {}, h('span.meta', {}, 'So have'), one.overdue.tasks.slice(1).map((task) => taskLink(task)),
      one.overdue.count > one.overdue.tasks.length && h('span.meta', {}, `and ${(one.overdue.count - one.overdue.tasks.length).toLocaleString()} more`)),
    done + failed > 0 && progressChart(one),
    failures.map(({ count, reason, task }) => h('p.failure', {}, h('b', {}, `${count.toLocaleString()} × `), reason, ' ', taskLink(task))),
    unexplained > 0 && h('p.meta', {}, `and ${unexplained.toLocaleString()} more failed`));
}

export const batches = (report) => report.batches?.length > 0 && panel('Batches', null, h('ul.batches', {}, report.batches.map(batch),
  report.batch_count > report.batches.length && h('li.none', {}, `and ${(report.batch_count - report.batches.length).toLocaleString()} more`)));

/** Order a list that will be cut, so that the many tasks of a batch displace no other. */
export const batchesLast = (tasks) => [...tasks.filter(({ batch: key }) => key == null), ...tasks.filter(({ batch: key }) => key != null)];
