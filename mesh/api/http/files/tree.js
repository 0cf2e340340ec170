// All that there is, as it stands: opened step by step, so that its size does not matter.

import { ask } from './api.js';
import { h, wrong } from './dom.js';
import { refresh, to } from './loop.js';

const CHILDREN = 500;
const FORMATS = { jsonl: 'JSON lines', csv: 'CSV', md: 'Markdown' };
const opened = new Set(JSON.parse(sessionStorage.getItem('opened') ?? '[]'));

export const acts = {
  unfold(button) {
    const { id } = button.dataset;
    if (!opened.delete(id)) opened.add(id);
    sessionStorage.setItem('opened', JSON.stringify([...opened]));
    refresh();
  },
  async save(button) {
    const { format, node } = button.dataset;
    try {
      const { text } = await ask('export', { format, node });
      // Without this mark a spreadsheet takes a table for one in the letters of its country.
      const mark = format === 'csv' ? '\ufeff' : '';
      const url = URL.createObjectURL(new Blob([mark, text]));
      h('a', { href: url, download: `mesh.${format}` }).click();
      URL.revokeObjectURL(url);
    } catch (error) {
      wrong(error);
    }
  },
};

export async function tree(now) {
  document.title = 'Tree';
  const root = await below(now.under);
  return h('section.panel.tree', { 'aria-labelledby': 'tree-title' },
    h('div.top', {}, h('h2', { id: 'tree-title' }, root.node.title, ' ', h('span', {}, root.node.children)),
      h('p.meta', {}, 'Save all as ', Object.entries(FORMATS).map(([format, name]) => [
        h('button.link', { type: 'button', 'data-act': 'save', 'data-format': format, 'data-node': root.node.id }, name), ' ']))),
    root.node.children ? list(root) : h('p.none', {}, 'Nothing is here yet.'));
}

/** A Worknode with what stands below it, and below those that are open. */
async function below(id) {
  const [node, ...children] = await ask('tree', { node: id, depth: 1, limit: CHILDREN + 1 });
  const inner = await Promise.all(children.map((one) =>
    (one.children && opened.has(one.id) ? below(one.id) : { node: one, children: [] })));
  return { node, children: inner };
}

function list({ node, children }) {
  const rest = node.children - children.length;
  return h('ul', {}, children.map(row), rest > 0 && h('li.none', {}, `and ${rest.toLocaleString()} more: search for them`));
}

function row(one) {
  const { node } = one;
  const isOpen = opened.has(node.id);
  const after = node.fields.depends_on?.length;
  return h('li', { 'data-key': node.id },
    h('div.row', {},
      node.children
        ? h('button.fold', { type: 'button', 'data-act': 'unfold', 'data-id': node.id, 'aria-expanded': String(isOpen), 'aria-label': `Below ${node.title}` })
        : h('span.fold'),
      h('a.title', { href: to({ task: node.id }) }, node.title || node.short),
      after > 0 && h('span.meta', {}, `after ${after} other${after > 1 ? 's' : ''}`),
      node.children > 0 && h('span.meta', {}, node.children.toLocaleString()),
      h('span', { class: `state ${node.status ?? ''}` }, (node.status ?? node.kind).replace('_', ' '))),
    isOpen && one.children.length > 0 && list(one));
}
