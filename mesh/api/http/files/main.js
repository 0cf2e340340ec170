// Where the page begins: views by address, and what the buttons do.

import { agents } from './agents.js';
import { enter, follow } from './api.js';
import { acts as boardActs, board } from './board.js';
import { draw, h } from './dom.js';
import { acts as formActs } from './form.js';
import { found } from './found.js';
import { begin, ring, route, state } from './loop.js';
import { acts as newsActs } from './news.js';
import { acts as taskActs, closeSheet, showTask } from './task.js';
import { acts as treeActs, tree } from './tree.js';

const VIEWS = { board, tree, agents, search: found };
const ACTS = { ...boardActs, ...formActs, ...newsActs, ...taskActs, ...treeActs };
const main = document.getElementById('main');
let drawn;

async function show(now) {
  const view = VIEWS[now.view] ?? board;
  let content;
  try {
    [content] = await Promise.all([view(now), showTask(now.task)]);
  } catch (error) {
    if (error.status !== 401) throw error;
    return closed();
  }
  if (route().view !== now.view) return undefined;
  const place = `${now.view} ${now.under} ${now.q}`;
  if (place !== drawn) main.replaceChildren();
  drawn = place;
  draw(main, content);
  for (const link of document.querySelectorAll('nav a')) {
    if (link.hash === `#/${now.view}`) link.setAttribute('aria-current', 'page');
    else link.removeAttribute('aria-current');
  }
  return undefined;
}

function closed() {
  closeSheet();
  drawn = undefined;
  draw(main, h('div.empty', {},
    h('h2', {}, 'This browser is not let in'),
    h('p', {}, 'Say ', h('code', {}, 'mesh ui'), ' on the machine of the node: it opens this page anew.')));
  setTimeout(() => state('Closed'));
}

document.getElementById('skip').onclick = () => main.focus();
document.getElementById('search').onsubmit = (event) => {
  event.preventDefault();
  const q = event.target.q.value.trim();
  location.hash = q ? `#/search?${new URLSearchParams({ q })}` : '#/board';
};
document.addEventListener('click', (event) => {
  const button = event.target.closest('[data-act]');
  if (button) ACTS[button.dataset.act](button);
});

await enter().catch(() => {});
begin(show);
follow(ring);
