// Search results: tasks, projects, decisions, errors and notes.

import { call } from './api.js';
import { h } from './dom.js';
import { time } from './format.js';
import { panel, stageBadge, taskLink, viewHeading } from './parts.js';
import { to } from './router.js';

const RESULTS_MAX = 100;

export async function search({ q = '' }) {
  const results = q ? await call('search', { text: q, limit: RESULTS_MAX }) : [];
  return [
    viewHeading(`Search: ${q}`),
    h('div.page', {}, panel(results.length === RESULTS_MAX ? 'First results' : 'Results', results.length,
      results.length === 0 ? h('p.none', {}, 'Nothing has these words in its title or description.')
        : h('ul.rows', {}, results.map((item) => h('li', { 'data-key': item.id }, taskLink(item),
          h('span.meta', {}, `${item.kind} in ${item.path.split('/').slice(0, -1).join('/') || '/'}, `, time(item.updated.at)),
          stageBadge(item)))))),
  ];
}

export const actions = {
  search(form) {
    const q = form.q.value.trim();
    location.hash = q ? to({ view: 'search', q }, {}) : '#/overview';
  },
};
