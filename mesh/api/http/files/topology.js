// The picture of the mesh as this node sees it: regions, machines, its own links, and work done for other regions.

import { canvas, shorten } from './diagram.js';
import { h, svg } from './dom.js';
import { ago, plural, sentence } from './format.js';

const SIZE = { width: 176, height: 52 };
const PADDING = 12;
const ROW = SIZE.height + PADDING;
const REGION_GAP = 28;
const PEERS_X = 440;
const HELP_WIDTH = 220;
/** Further machines appear only in the table. */
const PEERS_MAX = 16;
const TONES = ['bad', 'warn', 'good', 'muted'];

export const machineName = ({ name, node_id: id }) => name || id.slice(0, 8);

/** The tone and the description of this node's link to a peer. */
export function linkState({ state, in_sync: isInSync, rtt_ms: rtt, behind, alive, absence }) {
  if (absence) return ['muted', sentence(absence)];
  if (state !== 'connected') return alive ? ['muted', 'Through other machines'] : ['bad', 'Unreachable'];
  const delay = rtt == null ? '' : ` · ${rtt < 10 ? rtt.toFixed(1) : Math.round(rtt)} ms`;
  return isInSync === false ? ['warn', `${behind > 0 ? `${behind.toLocaleString()} behind` : 'Catching up'}${delay}`] : ['good', `${isInSync ? 'In sync' : 'Connected'}${delay}`];
}

/** The direct peers, and the members that are known only from their heartbeats. Those in trouble come first. */
export function otherMachines(peers, heartbeats) {
  const machines = new Map(heartbeats.map((beat) => [beat.node_id, beat]));
  for (const peer of peers) {
    const measured = Object.entries(peer).filter(([, value]) => value != null);
    machines.set(peer.node_id, { ...machines.get(peer.node_id), ...Object.fromEntries(measured) });
  }
  const urgency = (machine) => TONES.indexOf(linkState(machine)[0]);
  return [...machines.values()].sort((a, b) => urgency(a) - urgency(b) || machineName(a).localeCompare(machineName(b), undefined, { numeric: true }));
}

/** This machine is on the left. The others are in a column on the right, grouped by region, starting with its own. */
export function topology(status, regions, agents) {
  const isReachable = (peer) => linkState(peer)[0] !== 'bad' && !peer.absence;
  const peers = status.peers.slice(0, PEERS_MAX);
  const regionOf = (machine) => machine.region ?? '';
  const peersX = peers.length ? PEERS_X : 2 * PADDING;
  const right = peersX + SIZE.width + PADDING;
  const boxes = new Map();
  let bottom = 0;
  for (const name of new Set([status, ...peers].map(regionOf))) {
    const members = peers.filter((peer) => regionOf(peer) === name);
    const [x, y] = [boxes.size ? peersX - PADDING : PADDING, bottom + REGION_GAP];
    bottom = y + Math.max(1, members.length) * ROW + PADDING;
    boxes.set(name, { x, y, width: right - x, height: bottom - y, members });
  }
  const middle = ({ y, height }) => y + height / 2;
  // In a long column, this machine stays in view beside the first rows.
  const ownBox = boxes.get(regionOf(status));
  const ownY = Math.min(middle(ownBox), ownBox.y + 3 * ROW);
  const rows = [...boxes.values()].flatMap(({ y, members }) => members.map((peer, index) => [peer, y + PADDING + index * ROW + SIZE.height / 2]));
  const help = regions.flatMap(({ region, helped }) => Object.entries(helped).map(([other, tasks]) => [other, region, tasks]))
    .filter(([from, to]) => from !== to && boxes.has(from) && boxes.has(to));
  const size = { width: right + (help.length ? HELP_WIDTH : PADDING), height: bottom + PADDING };
  return h('div.canvas.topology', { 'data-key': 'topology', tabindex: '0' }, canvas(size, 'Machines and links',
    [...boxes].map(([name, { x, y, width, height }]) => svg('g.region', {}, svg('rect', { x, y, width, height, rx: 12 }),
      svg('text.note', { x: x + 4, y: y - 6 }, shorten(name || (boxes.size > 1 ? 'Region not known' : 'No regions set'), 30)))),
    rows.map(([peer, y]) => {
      const [tone, text] = linkState(peer);
      const x = 2 * PADDING + SIZE.width;
      return svg('g.link-line', { 'data-tone': tone }, svg('path.edge', { d: `M${x} ${ownY}C${x + 45} ${ownY} ${x + 25} ${y} ${x + 70} ${y}H${peersX}` }),
        svg('text.note', { x: peersX - 2 * PADDING, y: y - 6, 'text-anchor': 'end' }, text));
    }),
    help.map(([from, to, tasks], index) => {
      const [start, end] = [middle(boxes.get(from)) - 14, middle(boxes.get(to)) + 14 * help.slice(0, index).filter((arrow) => arrow[1] === to).length];
      return svg('g.link-line', { 'data-tone': 'accent' },
        svg('path.edge', { d: `M${right} ${start}C${right + 44} ${start} ${right + 44} ${end} ${right} ${end}`, 'marker-end': 'url(#arrow)' }),
        svg('text.note', { x: right + 40, y: end + 4 }, `${plural(tasks, 'task')} taken from ${shorten(from, 14)}`));
    }),
    machineBox(status, 2 * PADDING, ownY, 'accent', `This machine · ${running(status, agents)}`),
    rows.map(([peer, y]) => machineBox(peer, peersX, y, linkState(peer)[0],
      isReachable(peer) ? `${running(peer, agents)} running`
        : peer.last_heard_s == null ? 'No heartbeat seen' : `Last heard ${ago(peer.last_heard_s)}`))));
}

/** The numbers of machines by state, if the picture cannot show them all. */
export function fleetSummary({ peers }) {
  if (peers.length <= PEERS_MAX) return null;
  const labels = { bad: 'unreachable', warn: 'catching up', good: 'connected', muted: 'without a link' };
  const counts = TONES.map((tone) => [tone, peers.filter((peer) => linkState(peer)[0] === tone).length]).filter(([, count]) => count);
  return h('p', { 'data-key': 'fleet' }, `${peers.length} other machines: `,
    counts.map(([tone, count], index) => [index > 0 && ', ', h('span', { class: tone }, `${count} ${labels[tone]}`)]),
    `. The picture shows ${PEERS_MAX}, those in trouble first; the table of machines has all.`);
}

const running = (machine, agents) => plural(agents.filter(({ node }) => node === machineName(machine)).length, 'task');

const machineBox = (machine, left, middle, tone, note) =>
  svg('g.node', { transform: `translate(${left} ${middle - SIZE.height / 2})`, 'data-tone': tone },
    svg('rect', { ...SIZE, rx: 8 }), svg('circle', { cx: 17, cy: 17, r: 4 }),
    svg('text', { x: 30, y: 21 }, shorten(machineName(machine), 20)),
    svg('text.note', { x: 30, y: 39 }, note));
