// The subtasks that an agent proposes for a goal: their graph, and what each may change.

import { canvas, curve, layOut, shorten, translation } from './diagram.js';
import { draw, h, island, svg } from './dom.js';
import { markdown } from './markdown.js';
import { taskLink } from './parts.js';
import { toTask } from './router.js';

const SIZE = { width: 196, height: 48 };

export const breakdown = (subtasks) => [
  island('div.canvas.breakdown', JSON.stringify(subtasks), (element) => drawGraph(element, subtasks)),
  h('ol.breakdown', {}, subtasks.map((task) => h('li', { 'data-key': task.id },
    taskLink(task),
    task.description && markdown(task.description),
    task.acceptance_criteria && [h('p.meta', {}, 'Done if'), markdown(task.acceptance_criteria)],
    task.files.length > 0 && h('p.meta', {}, 'May change', task.files.map((name) => [' ', h('code', {}, name)])),
    task.breakdown && h('p.meta', {}, 'An agent breaks it down later')))),
];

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
