// The page of one batch: a row for each task, with its input, stage, result and cost.

import { call, stream } from './api.js';
import { earlierInputs } from './batches.js';
import { button, h, notify, saveFile } from './dom.js';
import { money, plural } from './format.js';
import { STAGES, count, empty, stageBadge, taskLink } from './parts.js';
import { need } from './rights.js';
import { to } from './router.js';

const ROWS = 50;
const FORMATS = { csv: 'Download CSV', jsonl: 'Download JSON lines' };

export async function batch({ under, key, stage, page }) {
  const offset = (Math.max(1, Math.floor(Number(page)) || 1) - 1) * ROWS;
  const data = await call('batch_page', { under, batch: key ?? '', stage, offset, limit: ROWS });
  const name = { node: data.under.id, batch: data.key };
  return [
    h('div.heading', { 'data-key': 'heading' },
      h('h2', {}, h('span.scope', {}, data.under.title), h('span.scope', { 'aria-hidden': 'true' }, '›'), data.key),
      h('div.controls', {},
        data.stages.failed > 0 && button('', 'askToRetry', `Retry ${data.stages.failed.toLocaleString()} failed`, { ...name, needs: need('change', name.node) }),
        Object.entries(FORMATS).map(([format, text]) => button('', 'downloadBatch', text, { ...name, format, stage })))),
    h('div.batch-bar', { 'data-key': 'bar' }, stageFilter(data, stage), data.count > ROWS && pager(data)),
    earlierInputs(data.tasks, data.size),
    data.size > data.tasks && h('p.meta', {}, `${(data.size - data.tasks).toLocaleString()} of its ${plural(data.size, 'input')} are not tasks yet.`),
    data.rows.length > 0 ? table(data) : empty('No task is in this stage'),
  ];
}

function stageFilter({ tasks, stages }, chosen) {
  const link = (stage, text, number) => h('a', { href: to({ stage, page: null }), 'data-key': `stage ${stage}`, 'aria-current': stage === chosen && 'true' },
    text, ' ', count(number));
  return h('div.segments', { role: 'group', 'aria-label': 'Stage' }, link(undefined, 'All', tasks),
    Object.entries(STAGES).filter(([stage]) => stages[stage] || stage === chosen).map(([stage, [text]]) => link(stage, text, stages[stage] ?? 0)));
}

function pager({ count: total, offset, rows }) {
  const page = Math.floor(offset / ROWS) + 1;
  const last = Math.ceil(total / ROWS);
  const link = (text, number) => (number >= 1 && number <= last && number !== page
    ? h('a.link', { href: to({ page: number }), 'data-key': text }, text)
    : h('span.meta', { 'data-key': `no ${text}` }, text));
  return h('div.pager', { role: 'group', 'aria-label': 'Pages' },
    h('span.meta', {}, `${(offset + 1).toLocaleString()}–${(offset + rows.length).toLocaleString()} of ${total.toLocaleString()}`),
    link('First', 1), link('Previous', page - 1),
    h('input', { type: 'number', min: 1, max: last, value: page, 'data-key': 'page', 'data-change': 'turnPage', 'aria-label': 'Page' }),
    link('Next', page + 1), link('Last', last));
}

const table = ({ rows }) => h('section.panel.batch-rows', { 'data-key': 'rows' }, h('table', {},
  h('thead', {}, h('tr', {}, ['Task', 'Input', 'Stage', 'Result', 'Cost'].map((name) => h('th', { scope: 'col' }, name)))),
  h('tbody', {}, rows.map((row) => h('tr', { 'data-key': row.id },
    h('th', { scope: 'row' }, taskLink(row)),
    h('td', { 'data-name': 'Input' }, h('code', {}, row.input)),
    h('td', { 'data-name': 'Stage' }, stageBadge(row)),
    h('td', { 'data-name': 'Result' }, row.reason == null ? h('code', {}, row.result) : h('span.bad', {}, row.reason)),
    h('td', { 'data-name': 'Cost' }, row.cost_usd == null ? '–' : money(row.cost_usd)))))));

export const actions = {
  turnPage({ value }) {
    location.hash = to({ page: value });
  },
  async downloadBatch({ dataset: { node, batch: key, format, stage } }) {
    const parts = [];
    const { data, warnings = [] } = await stream('export', { node, batch: key, format, stage }, (part) => {
      if (part.read > 0) notify(`Read ${part.read.toLocaleString()} of ${plural(part.count, 'row')}`);
      parts.push(part.text);
    });
    saveFile(`${[key, stage].filter(Boolean).join('-')}.${format}`, parts);
    notify([`${plural(data.count, 'row')} downloaded`, ...warnings].join('. '));
  },
};
