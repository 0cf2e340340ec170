// The entry point: it maps addresses to views, and clicks and forms to actions.

import * as actions from './actions.js';
import * as alerts from './alerts.js';
import { follow, signIn } from './api.js';
import * as attachments from './attachments.js';
import * as batch from './batch.js';
import * as board from './board.js';
import * as breakdown from './breakdown.js';
import * as conflicts from './conflicts.js';
import * as corrections from './corrections.js';
import * as decisions from './decisions.js';
import { draw, h, showError } from './dom.js';
import * as filters from './filters.js';
import * as form from './form.js';
import { graph } from './graph.js';
import * as keyboard from './keyboard.js';
import * as limits from './limits.js';
import * as list from './list.js';
import * as log from './log.js';
import { mesh } from './mesh.js';
import * as notes from './notes.js';
import * as overview from './overview.js';
import { empty } from './parts.js';
import { asOnePress, watchingPlaces } from './presses.js';
import { queue } from './queue.js';
import { restrict } from './rights.js';
import { changed, route, start } from './router.js';
import * as search from './search.js';
import * as selection from './selection.js';
import * as sidebar from './sidebar.js';
import * as task from './task.js';
import * as tenants from './tenants.js';
import * as tree from './tree.js';

const VIEWS = {
  overview: overview.overview,
  board: board.board,
  list: list.list,
  batch: batch.batch,
  graph,
  queue,
  mesh,
  agents: mesh,
  tree: tree.tree,
  search: search.search,
  tenants: tenants.tenants,
};
const ACTIONS = Object.assign({}, ...[
  actions, alerts, attachments, batch, board, breakdown, conflicts, corrections, decisions, filters, form, keyboard, limits,
  log, notes, overview, search, selection, sidebar, task, tenants, tree,
].map((module) => module.actions));

const main = document.getElementById('main');
let drawnKey;

/** Draw the view and the task of an address; return whether the browser is signed in. */
async function render(address) {
  const view = Object.hasOwn(VIEWS, address.view) ? VIEWS[address.view] : VIEWS.overview;
  const key = `${address.view} ${address.under} ${address.q} ${address.key}`;
  if (key !== drawnKey) selection.clear();
  let content;
  try {
    [content] = await Promise.all([view(address).then(restrict), task.showTask(address)]);
  } catch (error) {
    if (error.status === 401) {
      task.closeSheet();
      drawnKey = undefined;
      draw(main, empty('You are not signed in', ['Run ', h('code', {}, 'mesh ui'), ' on the node’s machine to get a sign-in link.']));
      return false;
    }
    if (error.status !== 404 && error.status !== 400) throw error;
    content = empty('This view cannot be shown', error.message, h('a.link', { href: '#/overview' }, 'Go to the overview'));
  }
  if (route().view !== address.view) return true;
  if (key !== drawnKey) {
    main.replaceChildren();
    main.scrollTo(0, 0);
  }
  drawnKey = key;
  main.dataset.view = address.view;
  watchingPlaces(main, () => {
    draw(main, content);
    selection.sync();
  });
  sidebar.drawSidebar(address);
  limits.drawLimits();
  return true;
}

/** Run an action, unless its control is running it already. */
async function run(name, element) {
  if (element.isRunning) return;
  element.isRunning = true;
  try {
    await asOnePress(() => ACTIONS[name](element));
  } catch (error) {
    showError(error);
  } finally {
    element.isRunning = false;
  }
}

document.getElementById('skip').onclick = () => main.focus();
document.addEventListener('click', ({ target }) => {
  const element = target.closest('[data-act]');
  if (element) run(element.dataset.act, element);
});
document.addEventListener('change', ({ target }) => {
  if (target.dataset.change) run(target.dataset.change, target);
});
document.addEventListener('submit', (event) => {
  event.preventDefault();
  run(event.target.dataset.submit, event.target);
});

// A sign-in link that is pasted into an open page changes only the fragment, which loads nothing.
addEventListener('hashchange', () => location.hash.startsWith('#mesh_') && location.reload());
// A used code fails, for example after going back. The token from its first use is then still valid.
await signIn().catch(() => {});
start(render);
follow(changed);
