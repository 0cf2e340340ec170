// Who works on what, on which machines, and how old the news of them is.

import { ask } from './api.js';
import { h, lasting, time } from './dom.js';
import { refresh, to } from './loop.js';
import { above, news } from './news.js';

/** Since when the finished tasks are counted. */
const SPANS = { '1d': 'a day', '7d': '7 days', '30d': '30 days' };

/** A report looks at every task, so it is made anew after so long, and nothing waits for it. */
const REPORT_MS = 60_000;
let made = { at: -Infinity };

function reported(since) {
  if (made.since !== since || performance.now() > made.at + REPORT_MS) {
    made = { since, at: performance.now(), report: made.since === since ? made.report : null };
    const mine = made;
    ask('report', { since }).then((report) => {
      mine.report = report;
      refresh();
    }, () => {});
  }
  return made.report ?? { by: [] };
}

export async function agents({ since = '1d' }) {
  const latest = news();
  const [working, status] = await Promise.all([ask('agents'), ask('status')]);
  const report = reported(since);
  const { regions } = latest;
  document.title = 'Agents and machines';
  return [
    above({ ...latest, letters: [] }),
    table('Agents at work', ['Agent', 'Task', 'Done', 'Since', 'Claim'], working.map((one) => [one.task.id, [
      one.name,
      h('a', { href: to({ task: one.task.id }) }, one.task.title),
      one.progress == null ? '' : `${one.progress}%`,
      time(one.since),
      one.lease === 'silent'
        ? h('span.ask', {}, 'silent: the task is offered to others')
        : one.state === 'away' ? 'held, and away' : 'held',
    ]]), 'Nobody works on anything now. `mesh work` or a coding agent takes what is ready.'),
    table('Finished', ['Who', 'Tasks', 'Time at work'], report.by.map((one) => [one.who, [
      one.who, one.finished.toLocaleString(), lasting(one.took_s),
    ]]), report.of ? 'Nothing was finished in this time.' : 'Counting …', report.finished ?? 0, h('p.meta', {}, 'In ', Object.entries(SPANS).map(([span, text]) => [
      h('a.link', { href: to({ since: span }), 'aria-current': span === since && 'true' }, text), ' ']))),
    table('Machines', ['Machine', 'State', 'Region', 'Same as here', 'Answers in', 'Heard'], [
      [status.node_id, [
        status.name || status.node_id.slice(0, 8), 'this one', status.region ?? '', '', '', '',
      ]],
      ...status.peers.map(machine),
    ]),
    table('Regions', ['Region', 'Agents', 'At work', 'Idle', 'Ready tasks', 'News'], regions.map((one) => [one.region, [
      one.region || 'anywhere', one.agents, one.running, one.idle, one.ready, heard(one.heard_s),
    ]])),
  ];
}

function machine(peer) {
  const isHere = peer.state === 'connected';
  return [peer.node_id, [
    peer.name || peer.node_id.slice(0, 8),
    h('span', { class: isHere ? 'live' : 'ask' }, isHere ? 'connected' : 'away'),
    peer.region ?? '',
    !isHere || peer.in_sync == null ? '' : peer.in_sync ? 'yes' : 'catching up',
    peer.rtt_ms == null ? '' : `${peer.rtt_ms.toFixed(1)} ms`,
    heard(peer.last_heard_s),
  ]];
}

/** How old the latest word is; old news may be wrong by now. */
function heard(s) {
  if (s == null) return '';
  if (s < 5) return 'now';
  return s < 60 ? `${lasting(s)} ago` : h('span.ask', {}, `${lasting(s)} old`);
}

function table(title, names, rows, none = 'None', count = rows.length, beside = null) {
  const id = `table-${title.split(' ')[0]}`;
  return h('section.panel', { 'aria-labelledby': id },
    h('div.top', {}, h('h2', { id }, title, ' ', h('span', {}, count.toLocaleString())), beside),
    rows.length === 0 ? h('p.none', {}, none) : h('table', { 'aria-labelledby': id },
      h('thead', {}, h('tr', {}, names.map((name) => h('th', { scope: 'col' }, name)))),
      h('tbody', {}, rows.map(([key, cells]) => h('tr', { 'data-key': `${id} ${key}` },
        cells.map((cell, n) => (n ? h('td', { 'data-name': names[n] }, cell) : h('th', { scope: 'row' }, cell))))))));
}
