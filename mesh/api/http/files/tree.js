// The tree of all items. Only expanded levels are loaded, so its size does not matter.

import { call } from './api.js';
import { button, h, saveFile } from './dom.js';
import { count, stageBadge, taskLink, viewHeading } from './parts.js';
import { refresh } from './router.js';

const CHILDREN_MAX = 500;
const FORMATS = { jsonl: 'JSON Lines', csv: 'CSV', md: 'Markdown' };
const expanded = new Set(JSON.parse(sessionStorage.getItem('opened') ?? '[]'));

export async function tree({ under }) {
  const root = await load(under);
  return [
    viewHeading('Tree', under && root.item, h('span.meta', {}, 'Export'),
      Object.entries(FORMATS).map(([format, name]) => button('', 'export', name, { format, node: root.item.id }))),
    h('div.page', {}, h('div.panel.tree', {}, root.item.children ? level(root) : h('p.none', {}, 'Nothing is here yet.'))),
  ];
}

/** An item with its children, and theirs where they are expanded. */
async function load(node) {
  const [item, ...items] = await call('tree', { node, depth: 1, limit: CHILDREN_MAX + 1 });
  const children = await Promise.all(items.map((child) =>
    (child.children && expanded.has(child.id) ? load(child.id) : { item: child, children: [] })));
  return { item, children };
}

function level({ item, children }) {
  const rest = item.children - children.length;
  return h('ul', {}, children.map(row),
    children.length === CHILDREN_MAX && rest > 0 && h('li.none', {}, `and ${rest.toLocaleString()} more; use the search to find them`));
}

function row(branch) {
  const { item } = branch;
  const isExpanded = expanded.has(item.id);
  return h('li', { 'data-key': item.id },
    h('div.row', {},
      item.children
        ? button('.ghost.fold', 'expand', null, { id: item.id }, { 'aria-expanded': String(isExpanded), 'aria-label': `Children of ${item.title}` })
        : h('span.fold'),
      taskLink(item), item.children > 0 && count(item.children), stageBadge(item)),
    isExpanded && branch.children.length > 0 && level(branch));
}

export const actions = {
  expand({ dataset: { id } }) {
    if (!expanded.delete(id)) expanded.add(id);
    sessionStorage.setItem('opened', JSON.stringify([...expanded]));
    refresh();
  },
  async export({ dataset: { format, node } }) {
    const { text } = await call('export', { format, node });
    // Without a byte order mark, spreadsheets read CSV in the local code page.
    saveFile(`mesh.${format}`, [format === 'csv' ? '\ufeff' : '', text]);
  },
};
