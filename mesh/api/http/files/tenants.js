// The tenants of a swarm: one row with the few that matter, and the search for one by its name.

import { call } from './api.js';
import { h } from './dom.js';
import { money, plural } from './format.js';
import { tag } from './outcomes.js';
import { panel, table, viewHeading } from './parts.js';
import { to } from './router.js';

const FOUND_MAX = 100;
const LIMITS = { budget: 'at its budget', rate: 'at its rate', running: 'at its limit' };

const pageOf = (id) => to({ view: 'overview', under: id }, {});
const link = ({ id, title }) => h('a.link', { href: pageOf(id) }, title);

export const tenantSearch = ({ id, title }) => h('form.tenant-search', { 'data-submit': 'findTenant', 'data-swarm': id, role: 'search' },
  h('input', { type: 'search', name: 'q', placeholder: 'Find a tenant', 'aria-label': `Find a tenant of ${title}`, autocomplete: 'off' }));

const state = ({ wait, is_failing: isFailing }) => [
  isFailing && tag('keeps failing', 'bad'),
  wait && tag(LIMITS[wait.code] ?? wait.message, 'plain'),
];

/** The table for a row of the report's `tenants`. */
export function tenantTable({ title, count, active, at_budget: atBudget, failing, notable }) {
  const counts = [plural(count, 'tenant'), `${active.toLocaleString()} with open tasks`, atBudget > 0 && `${atBudget.toLocaleString()} at their budget`, failing > 0 && `${failing.toLocaleString()} failing`];
  return table(`${title}: ${counts.filter(Boolean).join(', ')}. Shown:`, ['Tenant', 'Open', 'Running', 'Cost', 'State'], notable.map((tenant) => [
    link(tenant), tenant.open.toLocaleString(), tenant.running.toLocaleString(), money(tenant.cost_usd), state(tenant),
  ]), 'No tenant has had work in this period.');
}

export async function tenants({ under, q = '' }) {
  const [swarm, { count, tenants: found }] = await Promise.all([
    call('show', { node: under ?? '/', answer: 'short' }),
    call('tenant_list', { under: under ?? '/', text: q, limit: FOUND_MAX }),
  ]);
  return [
    viewHeading(q ? `Tenants: ${q}` : 'Tenants', swarm),
    h('div.page', {}, panel(count > found.length ? `First ${found.length} tenants` : 'Tenants', count,
      count === 0 ? h('p.none', {}, 'No tenant has this in its name.')
        : h('ul.rows', {}, found.map((tenant) => h('li', { 'data-key': tenant.id }, link(tenant)))))),
  ];
}

export const actions = {
  async findTenant(form) {
    const under = form.dataset.swarm;
    const q = form.q.value.trim();
    const { tenants: [first] } = await call('tenant_list', { under, text: q, limit: 1 });
    // Only the exact name opens a page, since a similar one is another customer.
    location.hash = first?.title === q ? pageOf(first.id) : to({ view: 'tenants', under, q }, {});
  },
};
