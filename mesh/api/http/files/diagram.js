// Laying out and drawing directed graphs, with dagre.

import { svg } from './dom.js';

/** A diagram up to this width is scaled to fit a desktop window; a wider one scrolls. */
const SHRUNK_WIDTH_MAX = 1550;
let latest;

/**
 * Position `nodes` ({id, width, height}) and `edges` ({from, to}) from left to right.
 *
 * The layout is reused while the structure stays the same, so a change of stage moves nothing.
 */
export async function layOut(nodes, edges, options) {
  const key = JSON.stringify([nodes, edges]);
  if (latest?.key === key) return latest.graph;
  const { Graph, layout } = await import('./vendor/dagre.js');
  const graph = new Graph();
  graph.setGraph({ rankdir: 'LR', marginx: 16, marginy: 16, ...options });
  for (const { id, ...size } of nodes) graph.setNode(id, size);
  for (const { from, to } of edges) graph.setEdge(from, to, {});
  layout(graph);
  latest = { key, graph };
  return graph;
}

export function canvas({ width, height }, label, ...content) {
  return svg('svg.diagram', { width, height, viewBox: `0 0 ${width} ${height}`, 'data-shrinks': width <= SHRUNK_WIDTH_MAX, role: 'group', 'aria-label': label },
    svg('marker', { id: 'arrow', viewBox: '0 0 8 8', refX: 7, refY: 4, markerWidth: 8, markerHeight: 8, markerUnits: 'userSpaceOnUse', orient: 'auto' },
      svg('path', { d: 'M1 1l6 3-6 3z' })),
    content);
}

/** The transform that moves a node's top left corner into place. */
export const translation = ({ x, y, width, height }) => `translate(${x - width / 2} ${y - height / 2})`;

/** A smooth path through the points of an edge, from the side of one node to the side of the other. */
export function curve(graph, { from, to }) {
  const [source, target] = [graph.node(from), graph.node(to)];
  const direction = Math.sign(target.x - source.x);
  const between = graph.edge(from, to).points.slice(1, -1);
  const points = [
    { x: source.x + direction * source.width / 2, y: source.y },
    ...(between.length > 1 ? between : []),
    { x: target.x - direction * target.width / 2, y: target.y },
  ];
  return points.map(({ x, y }, index) => {
    const previous = points[index - 1];
    return previous ? `C${(previous.x + x) / 2} ${previous.y} ${(previous.x + x) / 2} ${y} ${x} ${y}` : `M${x} ${y}`;
  }).join('');
}

export const shorten = (text, length) => ([...text].length > length ? `${[...text].slice(0, length - 1).join('')}…` : text);
