// Elements from data, and the way from what stands there to what should. Text is only ever text.

/** An element: h('li.card', {id: 1}, 'text', child). What is null, false or '' is left out. */
export function h(name, attributes, ...children) {
  const [tag, ...classes] = name.split('.');
  const element = document.createElement(tag);
  if (classes.length) element.className = classes.join(' ');
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (value !== false && value != null) element.setAttribute(key, value === true ? '' : value);
  }
  element.append(...children.flat(9).filter((child) => child != null && child !== false && child !== ''));
  return element;
}

/**
 * Make `place` hold `fresh`. What has a `data-key` stays itself wherever it goes, so that focus,
 * scrolling and open parts stay, too; a new one is marked for a moment.
 */
export function draw(place, fresh) {
  const held = document.activeElement?.closest('[data-key]');
  const mark = held && { key: held.dataset.key, act: document.activeElement.dataset.act };
  const isFirst = !place.hasChildNodes();
  arrived = [];
  children(place, h('div', {}, fresh));
  // A whole column that has come is no news.
  if (!isFirst && arrived.length <= MARKED) arrived.forEach(glow);
  if (mark && document.activeElement === document.body) focusOn(mark.key, mark.act);
}

/** Put the focus on the card of this key, wherever it is now. */
export function focusOn(key, act) {
  const card = document.querySelector(`[data-key="${CSS.escape(key)}"]`);
  (card?.querySelector(act ? `[data-act="${act}"]` : 'a') ?? card?.querySelector('a'))?.focus();
}

/** More new cards than these are not marked. */
const MARKED = 12;
let arrived = [];

const kept = new Set(['open', 'data-over']);

function morph(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeType !== Node.ELEMENT_NODE) {
    old.data = fresh.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !kept.has(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  children(old, fresh);
}

function children(old, fresh) {
  const wanted = new Set([...fresh.children].map((child) => child.dataset.key));
  const known = new Map();
  for (const child of [...old.children]) {
    const { key } = child.dataset;
    if (key && !wanted.has(key)) child.remove();
    else if (key) known.set(key, child);
  }
  let at = old.firstChild;
  for (const next of [...fresh.childNodes]) {
    const key = next.dataset?.key;
    const same = key ? known.get(key) : at?.nodeName === next.nodeName && !at.dataset?.key && at;
    if (!same) {
      old.insertBefore(next, at);
      if (next.matches?.('.card')) arrived.push(next);
      continue;
    }
    if (same === at) at = at.nextSibling;
    else if (old.moveBefore) old.moveBefore(same, at);
    else old.insertBefore(same, at);
    morph(same, next);
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

function glow(element) {
  if (matchMedia('(prefers-reduced-motion: reduce)').matches) return;
  element.animate([{ backgroundColor: 'var(--fresh)' }, {}], 1800);
}

/** How long ago that was, in one or two words. */
export function ago(at) {
  const s = Math.max(0, (Date.now() - new Date(at)) / 1000);
  return s < 5 ? 'now' : lasting(s);
}

/** A time in seconds, in its greatest unit. */
export function lasting(s) {
  if (s < 60) return `${Math.floor(s)} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  return s < 86400 ? `${Math.floor(s / 3600)} h` : `${Math.floor(s / 86400)} d`;
}

export const time = (at) => h('time', { datetime: at, title: new Date(at).toLocaleString() }, ago(at));

setInterval(() => {
  for (const one of document.querySelectorAll('time')) {
    const text = ago(one.dateTime);
    if (one.textContent !== text) one.textContent = text;
  }
}, 1000);

/** What a screen reader says, and others see for a moment; with a way back, if there is one. */
export function say(text, undo) {
  show('say', text);
  if (!undo) return;
  const button = h('button', { type: 'button' }, 'Undo');
  button.onclick = () => {
    show('say', '');
    undo();
  };
  document.getElementById('say').append(' ', button);
}

/** An error of the mesh, with what to do. */
export function wrong(error) {
  show('wrong', [error.message, error.hint].filter(Boolean).join(': '));
}

const SHOWN_MS = 10_000;
let until;
function show(id, text) {
  // What is behind an open dialog is neither seen nor read out.
  const place = document.querySelector('dialog[open]') ?? document.body;
  for (const other of ['say', 'wrong']) {
    const line = document.getElementById(other);
    if (line.parentNode !== place) place.append(line);
    line.textContent = other === id ? text : '';
  }
  clearTimeout(until);
  until = setTimeout(() => show('say', ''), SHOWN_MS);
}
