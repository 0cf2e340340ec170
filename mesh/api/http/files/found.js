// What contains some words: tasks, projects, decisions, errors and notes.

import { ask } from './api.js';
import { h, time } from './dom.js';
import { to } from './loop.js';

const MOST = 100;

export async function found({ q = '' }) {
  document.title = `Search: ${q}`;
  const rows = q ? await ask('search', { text: q, limit: MOST }) : [];
  const count = rows.length === MOST ? `the first ${MOST}` : rows.length;
  return h('section.panel', { 'aria-labelledby': 'found' },
    h('h2', { id: 'found' }, `With “${q}” `, h('span', {}, count)),
    rows.length === 0 ? h('p.none', {}, 'Nothing has these words in its title or description.')
      : h('ul.rows', {}, rows.map((one) => h('li', { 'data-key': one.id },
        h('a.title', { href: to({ task: one.id }) }, one.title),
        h('span.meta', {}, one.kind, ' in ', one.path.split('/').slice(0, -1).join('/') || '/', ' ', time(one.updated.at)),
        h('span', { class: `state ${one.status ?? ''}` }, (one.status ?? '').replace('_', ' '))))));
}
