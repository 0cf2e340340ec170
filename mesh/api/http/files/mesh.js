// The mesh: its machines, charts of the work, budgets, and totals by worker and machine.

import { alertLine } from './alerts.js';
import { call } from './api.js';
import { charts } from './charts.js';
import { h } from './dom.js';
import { ago, compact, costOf, duration, money, time } from './format.js';
import { panel, segments, table, taskLink, viewHeading } from './parts.js';
import { background } from './router.js';
import { workerTable } from './service.js';
import { fleetSummary, linkState, machineName, otherMachines, topology } from './topology.js';

const PERIODS = { '1h': '1 hour', '1d': '24 hours', '7d': '7 days', '30d': '30 days' };
const STEPS = { '1h': 30, '1d': 24, '7d': 28, '30d': 30 };
const TOTALS = ['Runs', 'Tasks done', 'Failed runs', 'Time', 'Tokens', 'Cost'];

export async function mesh(address) {
  const since = address.since in PERIODS ? address.since : '1d';
  const summary = background('charts', 'period_summary', { since, steps: STEPS[since] });
  const regions = background('regions', 'regions') ?? [];
  const budgets = background('budgets', 'budget_show') ?? [];
  const workers = background('workers', 'worker_list') ?? [];
  const [agents, own, heartbeats] = await Promise.all([call('agents'), call('status'), call('heartbeats')]);
  const status = { ...own, peers: otherMachines(own.peers, heartbeats) };
  const machines = [status, ...status.peers];
  const isRestricted = machines.some((machine) => machine.reads && machine.reads[0] !== '/');
  const totalsOf = (machine) => totals(summary?.machines.find((row) => row.machine === machineName(machine)));
  return [
    viewHeading('Mesh', null, segments('since', PERIODS, since)),
    alertLine(),
    h('div.page', { 'data-key': 'mesh' },
      fleetSummary(status),
      topology(status, regions, agents),
      summary ? charts(summary) : h('p.none', {}, 'Loading the charts…'),
      budgets.length > 0 && panel('Budgets', budgets.length, h('ul.rows.budgets', {}, budgets.map(budget))),
      workers.length > 0 && workerTable(workers, 'Running workers'),
      table('Running now', ['Task', 'Agent', 'Progress', 'Started'], agents.map((row) => [
        taskLink(row.task),
        [row.name, row.state !== 'working' && h('span.warn', {}, row.state === 'silent' ? ' (unresponsive)' : ' (offline)')],
        row.progress != null && `${row.progress}%`,
        time(row.since),
      ]), 'No task is running.'),
      summary && table('Workers', ['Worker', 'Machine', ...TOTALS],
        summary.workers.map((row) => [row.worker, row.machine, ...totals(row)]), 'Nothing ran in this period.'),
      table('Machines', ['Machine', 'Link', 'Region', ...(isRestricted ? ['Reads'] : []), ...TOTALS], machines.map((machine) => {
        const [tone, text] = machine === status ? ['muted', 'This machine'] : linkState(machine);
        return [machineName(machine), h('span', { class: tone }, text), machine.region, ...(isRestricted ? [reads(machine)] : []), ...totalsOf(machine)];
      })),
      regions.some(({ region }) => region) && table('Regions', ['Region', 'Machines', 'Running', 'Idle', 'Ready tasks', 'Done for others', 'Last heard'],
        regions.map((row) => [
          row.region || 'No region', row.nodes, row.running, row.idle, row.ready,
          Object.entries(row.helped).map(([other, tasks]) => `${other}: ${tasks}`).join(', '),
          row.heard_s != null && ago(row.heard_s),
        ]))),
  ];
}

const reads = ({ reads: paths }) => paths && (paths[0] === '/' ? 'Everything' : paths.join(', ') || 'Nothing');

function totals(row) {
  if (!row) return TOTALS.map(() => null);
  const { runs, seconds, tokens } = row.usage;
  return [...[runs, row.done, row.failed].map((number) => number.toLocaleString()), duration(seconds), tokens != null && compact(tokens), costOf(row.usage) ?? false];
}

export function budget({ of, limits, used: reported, percent, state, period_s: period, hard, per_task_usd: perTask, resumes_at: resumesAt, estimated_cost_usd: cost = reported.cost_usd }) {
  const used = { ...reported, cost_usd: cost };
  const notes = `${hard ? ', hard limit' : ''}${perTask ? `, ${money(perTask)} a task` : ''}${cost === reported.cost_usd ? '' : ', estimated'}`;
  const formats = { cost_usd: [money, ''], tokens: [compact, ' tokens'], runs: [compact, ' runs'] };
  const amounts = Object.entries(formats).filter(([name]) => limits[name] != null)
    .map(([name, [format, unit]]) => `${format(used[name])} of ${format(limits[name])}${unit}`);
  return h('li', { 'data-tone': { ok: 'accent', warning: 'warn', exhausted: 'bad' }[state] }, taskLink(of),
    h('progress', { max: 100, value: percent, 'aria-label': `Budget of ${of.title}` }),
    h('span.meta', {}, `${amounts.join(', ')} ${period ? `in the last ${duration(period)}` : 'in total'} (${percent}%${notes})`,
      resumesAt && h('div.warn', {}, `Work resumes ${new Date(resumesAt).toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' })}`)));
}
