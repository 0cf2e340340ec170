// A swarm as a service: its workers, the age of its queue, its errors and its run times.

import { h } from './dom.js';
import { duration, plural } from './format.js';
import { tag } from './outcomes.js';
import { figure, panel, stageIcon, table, taskLink } from './parts.js';

const TONES = { idle: 'plain', busy: 'good', paused: 'warn', frozen: 'bad', away: 'warn' };
/** The runs that are shown for one worker. */
const RUNS_MAX = 3;

const since = (at) => duration(Math.max(0, Date.now() - new Date(at)) / 1000);

const runTime = (seconds) => (seconds < 1 ? `${Math.round(1000 * seconds)} ms` : seconds < 10 ? `${seconds.toFixed(1)} s` : duration(seconds));

const runLine = ({ task, since: began, step }) => h('div', { 'data-key': task.id }, taskLink(task),
  h('span.meta', {}, ` for ${since(began)}`, step && `, in the step ${step}`));

export const workerTable = (workers, title = 'Workers') => table(title, ['Worker', 'Takes from', 'State', 'Busy', 'Version', 'Running'], workers.map((worker) => [
  `${worker.name} on ${worker.node}`,
  [worker.swarm, worker.skills?.length > 0 && h('span.meta', {}, ` with ${worker.skills.join(', ')}`)],
  [tag(worker.state, TONES[worker.state]), worker.reason && h('div.meta', {}, worker.reason),
    worker.paused_groups?.length > 0 && h('div.meta', {}, `has paused the tasks of ${worker.paused_groups.join(', ')}`)],
  worker.jobs == null ? String(worker.busy) : `${worker.busy} of ${worker.jobs}`,
  worker.version,
  worker.runs.length > 0 && [worker.runs.slice(0, RUNS_MAX).map(runLine), worker.busy > RUNS_MAX && h('div.meta', {}, `and ${worker.busy - RUNS_MAX} more`)],
]), 'No worker is running.');

/** The swarms without a worker, the frozen workers and the runs that hang. */
export function trouble({ unserved = [], frozen = [], overdue = [] }) {
  const row = (key, stage, ...content) => h('li', { 'data-key': key }, stageIcon(stage, { 'aria-hidden': 'true' }), h('div.body', {}, content));
  const rows = [
    ...unserved.map((swarm) => row(swarm.id, 'failed', `No worker is running for ${swarm.path}, which has ${plural(swarm.ready, 'ready task')}`)),
    ...frozen.map(({ name, node, swarm }) => row(`${node} ${name}`, 'failed', `The worker ${name} of ${swarm} on ${node} is frozen`)),
    ...overdue.map((run) => row(run.id, 'paused', taskLink(run), ` has run for ${duration(run.seconds)}, far longer than similar tasks`, run.step && `, and is in the step ${run.step}`)),
  ];
  return rows.length > 0 && panel('Stalled', rows.length, h('ul.rows', {}, rows));
}

export function service(summary) {
  const { workers, ready, ready_since: readySince, errors, failures, run_times: times } = summary;
  const states = Map.groupBy(workers, ({ state }) => state);
  const serving = workers.filter(({ state }) => state === 'idle' || state === 'busy').length;
  const latest = summary.is_partial ? ' of the latest tasks' : '';
  return [
    h('dl.figures', { 'data-key': 'service' },
      figure('Workers', serving.toLocaleString(), [...states].map(([state, all]) => `${all.length} ${state}`).join(', ') || 'none is running', ready > 0 && !serving && 'bad'),
      figure('Oldest ready task', readySince ? since(readySince) : '–', `${ready.toLocaleString()} ready`),
      figure('Errors', errors.toLocaleString(), `in runs${latest}, with or without a retry`, errors > 0 && 'warn'),
      figure('Median run time', times ? runTime(times.median_s) : '–', times ? `95% within ${runTime(times.p95_s)}, longest ${runTime(times.longest_s)}` : 'no task is done')),
    trouble({ ...summary, frozen: states.get('frozen') }),
    workerTable(workers),
    failures.length > 0 && panel('Errors', errors, h('ul.rows', {}, failures.map(({ count, reason, task }) => h('li', { 'data-key': reason },
      h('b', {}, `${count.toLocaleString()} ×`), h('div.body', {}, reason), h('span.meta', {}, 'as in ', taskLink(task)))))),
  ];
}
