// The picture of the mesh as this node sees it: regions, machines, its own links, and work done for other regions.

import { canvas, curve, layOut, place, shorten } from './diagram.js';
import { h, svg } from './dom.js';
import { ago, plural } from './format.js';

const SIZE = { width: 176, height: 52 };
const LABEL = { width: 132, height: 18 };
/** Further machines appear only in the table. Unreachable ones are drawn first. */
const PEERS_MAX = 16;

export const machineName = ({ name, node_id: id }) => name || id.slice(0, 8);

/** The tone and the description of this node's link to a peer. */
export function linkState({ state, in_sync: isInSync, rtt_ms: rtt, behind, alive }) {
  if (state !== 'connected') return alive ? ['muted', 'Through other machines'] : ['bad', 'Unreachable'];
  const delay = rtt == null ? '' : ` · ${rtt < 10 ? rtt.toFixed(1) : Math.round(rtt)} ms`;
  return isInSync === false ? ['warn', `${behind > 0 ? `${behind.toLocaleString()} behind` : 'Catching up'}${delay}`] : ['good', `${isInSync ? 'In sync' : 'Connected'}${delay}`];
}

/** The direct peers, and the members that are known only from their heartbeats. */
export function otherMachines(peers, heartbeats) {
  const machines = new Map(heartbeats.map((beat) => [beat.node_id, beat]));
  for (const peer of peers) {
    const measured = Object.entries(peer).filter(([, value]) => value != null);
    machines.set(peer.node_id, { ...machines.get(peer.node_id), ...Object.fromEntries(measured) });
  }
  return [...machines.values()];
}

export async function topology(status, regions, agents) {
  const isReachable = (peer) => linkState(peer)[0] !== 'bad';
  const peers = status.peers.toSorted((a, b) => isReachable(a) - isReachable(b)).slice(0, PEERS_MAX);
  const machines = [status, ...peers.sort((a, b) => a.node_id.localeCompare(b.node_id))];
  const regionOf = (machine) => machine.region ?? '';
  const names = [...new Set(machines.map(regionOf))];
  const firstIn = (name) => machines.find((machine) => regionOf(machine) === name)?.node_id;
  const links = [
    ...peers.map((peer) => [status.node_id, peer.node_id, ...linkState(peer)]),
    ...regions.flatMap(({ region, helped }) => Object.entries(helped).map(([other, tasks]) =>
      [firstIn(other), firstIn(region), 'accent', `${plural(tasks, 'task')} taken`])),
  ].filter(([from, to]) => from && to && from !== to);
  const edges = links.map(([from, to]) => ({ from, to, ...LABEL }));
  const layout = await layOut('mesh', [
    ...names.map((name) => ({ id: `region ${name}` })),
    ...machines.map((machine) => ({ id: machine.node_id, parent: `region ${regionOf(machine)}`, ...SIZE })),
  ], edges, { nodesep: 36, edgesep: 24, ranksep: 40, marginy: 28 });
  const note = (machine) => {
    const running = plural(agents.filter(({ node }) => node === machineName(machine)).length, 'task');
    if (machine === status) return `This machine · ${running}`;
    if (machine.state === 'connected' || machine.alive) return `${running} running`;
    return machine.last_heard_s == null ? 'No heartbeat seen' : `Last heard ${ago(machine.last_heard_s)}`;
  };
  return h('div.canvas.topology', { 'data-key': 'topology', tabindex: '0' }, canvas(layout, 'Machines and links',
    names.map((name) => {
      const box = layout.node(`region ${name}`);
      return svg('g.region', { transform: place(box) }, svg('rect', { width: box.width, height: box.height, rx: 12 }),
        svg('text.note', { x: box.width - 4, y: -6, 'text-anchor': 'end' }, shorten(name || (names.length > 1 ? 'Region not known' : 'No regions set'), 30)));
    }),
    links.map(([from, to, tone, text], index) => {
      const { x, y } = layout.edge(from, to, String(index));
      return svg('g.link-line', { 'data-tone': tone },
        svg('path.edge', { d: curve(layout, { from, to }, index), 'marker-end': tone === 'accent' && 'url(#arrow)' }),
        svg('text.note', { x, y: y - 6, 'text-anchor': 'middle' }, text));
    }),
    machines.map((machine) => svg('g.node', { transform: place(layout.node(machine.node_id)), 'data-tone': machine === status ? 'accent' : linkState(machine)[0] },
      svg('rect', { ...SIZE, rx: 8 }), svg('circle', { cx: 17, cy: 17, r: 4 }),
      svg('text', { x: 30, y: 21 }, shorten(machineName(machine), 20)),
      svg('text.note', { x: 30, y: 39 }, note(machine))))));
}
