// The dependency graph of a project, coloured by stage.

import { alertLine } from './alerts.js';
import { call } from './api.js';
import { canvas, curve, layOut, translation, shorten } from './diagram.js';
import { h, island, svg } from './dom.js';
import { plural } from './format.js';
import { STAGES, empty, segments, stageIcon, taskLink, viewHeading } from './parts.js';
import { toTask } from './router.js';

const SIZE = { width: 204, height: 52 };
/** Laying out more edges would take seconds. */
const EDGES_MAX = 400;

export async function graph({ under, show = 'open' }) {
  const data = await call('dependency_graph', { under, finished: show === 'all' });
  const { tasks } = data;
  const heading = [viewHeading('Graph', under && data.under, segments('show', { open: 'Open work', all: 'All' }, show)), alertLine()];
  if (!tasks.length) {
    return [heading, empty(show === 'all' ? 'No dependencies' : 'No open task has dependencies',
      ['Add one with ', h('code', {}, 'mesh dep add'), ', or by editing a task.'])];
  }
  const byId = new Map(tasks.map((task) => [task.id, task]));
  const allEdges = tasks.flatMap(({ id, needs }) => needs.filter((from) => from !== id).map((from) => ({ from, to: id })));
  const edges = allEdges.slice(0, EDGES_MAX);
  const layout = await layOut(tasks.map(({ id }) => ({ id, ...SIZE })), edges, { nodesep: 16, ranksep: 44, ranker: 'tight-tree' });
  return [
    heading,
    data.blockers.length > 0 && h('section.blockers', { 'data-key': 'blockers', 'aria-label': 'Blocking the most' },
      h('h3', {}, 'Blocking the most'),
      h('ol', {}, data.blockers.map((id) => byId.get(id)).map((task) =>
        h('li', {}, stageIcon(task.stage), taskLink(task), h('span.meta', {}, plural(task.blocks, 'task')))))),
    (data.count > tasks.length || allEdges.length > edges.length) && h('p.meta', { 'data-key': 'cut' },
      `Showing ${tasks.length} of ${plural(data.count, 'task')} and ${edges.length} of their dependencies. Choose a project to narrow the graph.`),
    h('div.canvas', { 'data-key': 'canvas' }, canvas(layout.graph(), 'Dependencies, from prerequisites on the left to dependants on the right',
      svg('g', {}, edges.map((edge) => svg('path.edge', {
        d: curve(layout, edge), 'marker-end': 'url(#arrow)', 'data-met': !byId.get(edge.from).blocks,
      }))),
      tasks.map((task) => node(task, layout.node(task.id), task.id === data.blockers[0]))),
    // A graph that is larger than the window opens at its worst blocker.
    island('span', show, ({ parentNode: frame }) => {
      const { x, y } = layout.node(data.blockers[0] ?? tasks[0].id);
      frame.scrollTo(x - SIZE.width, y - frame.clientHeight / 2);
    })),
  ];
}

const node = ({ id, title, short, stage, blocks }, box, isWorst) =>
  svg('a.node', { href: toTask(id), 'data-key': `node ${id}`, 'data-stage': stage, 'data-worst': isWorst },
    svg('title', {}, title),
    svg('g', { transform: translation(box) },
      svg('rect', { ...SIZE, rx: 8 }),
      stageIcon(stage, { x: 10, y: 9, 'aria-hidden': 'true' }),
      svg('text', { x: 32, y: 21 }, shorten(title || short, 25)),
      svg('text.note', { x: 32, y: 39 }, STAGES[stage]?.[0] ?? short, blocks > 0 && ` · blocks ${blocks.toLocaleString()}`)));
