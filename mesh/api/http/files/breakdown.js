// The subtasks that an agent proposes for a goal: their graph, and what each may change.

import { write } from './api.js';
import { canvas, curve, layOut, shorten, translation } from './diagram.js';
import { button, draw, h, island, notify, svg } from './dom.js';
import { discard, seenIn } from './drafts.js';
import { markdown } from './markdown.js';
import { taskLink } from './parts.js';
import { need } from './rights.js';
import { refresh, toTask, written } from './router.js';

const SIZE = { width: 196, height: 48 };
/** The ids of the subtasks that are being edited. */
const editing = new Set();

export const breakdown = (subtasks) => [
  island('div.canvas.breakdown', JSON.stringify(subtasks), (element) => drawGraph(element, subtasks)),
  h('ol.breakdown', {}, subtasks.map((task) => h('li', { 'data-key': task.id },
    taskLink(task),
    task.description && markdown(task.description),
    editing.has(task.id) ? editor(task) : terms(task)))),
];

const terms = ({ id: node, title, acceptance_criteria: criteria, files, breakdown: isGoal }) => [
  criteria && [h('p.meta', {}, 'Done if'), markdown(criteria)],
  files.length > 0 && h('p.meta', {}, 'May change', files.map((name) => [' ', h('code', {}, name)])),
  isGoal && h('p.meta', {}, 'An agent breaks it down later'),
  button('', 'editSubtask', 'Change criteria or files', { node, needs: need('set_files', node) }, { 'aria-label': `Change criteria or files of ${title}` }),
];

const editor = ({ id: node, acceptance_criteria: criteria, files }) => h('form.editor', { 'data-submit': 'saveSubtask', 'data-key': `edit ${node}`, 'data-node': node },
  h('label', {}, 'Done if', h('textarea', { name: 'criteria', rows: 3, required: true }, criteria)),
  h('label', {}, 'May change (one pattern on each line)', h('textarea', { name: 'paths', rows: 3, required: files.length > 0 }, files.join('\n'))),
  h('div.actions', {}, h('button.primary', {}, 'Save'), button('', 'editSubtask', 'Cancel', { node })));

export const actions = {
  editSubtask({ dataset: { node }, form }) {
    if (form) discard(form);
    if (!editing.delete(node)) editing.add(node);
    refresh();
  },
  async saveSubtask(form) {
    const { dataset: { node }, criteria, paths } = form;
    if (paths.value !== seenIn(paths)) await write('breakdown_files', { node, patterns: paths.value.replaceAll('\n', ','), person: true });
    if (criteria.value !== seenIn(criteria)) await write('update', { node, set: [['acceptance_criteria', criteria.value]], seen: [['acceptance_criteria', seenIn(criteria)]] });
    discard(form);
    editing.delete(node);
    notify('Saved');
    written();
  },
};

async function drawGraph(element, subtasks) {
  const ids = subtasks.map(({ id }) => id);
  const edges = subtasks.flatMap(({ id, after }) => after.filter((from) => ids.includes(from)).map((from) => ({ from, to: id })));
  const layout = await layOut(ids.map((id) => ({ id, ...SIZE })), edges, { nodesep: 12, ranksep: 32 });
  draw(element, canvas(layout.graph(), 'The proposed subtasks, from prerequisites on the left to dependants on the right',
    edges.map((edge) => svg('path.edge', { d: curve(layout, edge), 'marker-end': 'url(#arrow)', 'data-stage': 'paused' })),
    subtasks.map(({ id, title, files, breakdown: isGoal }, index) => svg('a.node', { href: toTask(id), 'data-stage': 'paused' },
      svg('title', {}, title),
      svg('g', { transform: translation(layout.node(id)) },
        svg('rect', { ...SIZE, rx: 8 }),
        svg('text', { x: 10, y: 20 }, shorten(`${index + 1}. ${title}`, 26)),
        svg('text.note', { x: 10, y: 37 }, isGoal ? 'Goal' : shorten(files.join(', '), 28)))))));
}
