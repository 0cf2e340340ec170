// Building and updating elements. Data only ever becomes text nodes and attribute values, never markup.

import { visible } from './visible.js';

const SVG = 'http://www.w3.org/2000/svg';
/** If more cards than this appear at once, none is highlighted. */
const HIGHLIGHTED_MAX = 12;
const NOTICE_MS = 10_000;

/** Create an element: h('li.card', {id: 1}, 'text', child). Null, false and '' are left out. */
export const h = (name, attributes, ...children) =>
  fill((tag) => document.createElement(tag), name, attributes, children);

export const svg = (name, attributes, ...children) =>
  fill((tag) => document.createElementNS(SVG, tag), name, attributes, children);

function fill(create, name, attributes, children) {
  const [tag, ...classes] = name.split('.');
  const element = create(tag);
  if (classes.length) element.setAttribute('class', classes.join(' '));
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (value !== false && value != null) element.setAttribute(key, value === true ? '' : value);
  }
  for (const child of children.flat(Infinity)) {
    if (child == null || child === false || child === '') continue;
    // What is being edited must be saved as it is.
    element.append(typeof child === 'string' && tag !== 'textarea' ? visible(child) : child);
  }
  return element;
}

/** A button that runs the action `act`; `data` becomes its dataset. */
export function button(name, act, label, data = {}, attributes = {}) {
  const element = h(`button${name}`, { type: 'button', 'data-act': act, ...attributes }, label);
  Object.assign(element.dataset, Object.fromEntries(Object.entries(data).filter(([, value]) => value != null)));
  return element;
}

/**
 * An element that manages its own content, such as a log. `mount` fills it once it is on the page,
 * and `draw` leaves it alone for as long as `version` stays the same.
 */
export function island(name, version, mount) {
  return Object.assign(h(name, { 'data-island': true }), { version, mount });
}

let addedCards = [];

/**
 * Update `container` to hold `content`. Elements with a `data-key` keep their identity, and so their
 * focus, scroll position and typed text.
 */
export function draw(container, content) {
  const focused = document.activeElement?.closest('[data-key]');
  const focus = focused && { key: focused.dataset.key, act: document.activeElement.dataset.act };
  const isFirst = !container.hasChildNodes();
  addedCards = [];
  morphChildren(container, h('div', {}, content));
  for (const element of container.querySelectorAll('[data-island]')) {
    const { mount } = element;
    element.mount = null;
    Promise.resolve(mount?.(element)).catch((error) => element.replaceChildren(h('p.none', {}, describe(error))));
  }
  if (!isFirst && addedCards.length <= HIGHLIGHTED_MAX) addedCards.forEach(highlight);
  if (focus && document.activeElement === document.body) focusOn(focus.key, focus.act);
}

/** Focus the card with this key, wherever it is now. */
export function focusOn(key, act) {
  const card = document.querySelector(`[data-key="${CSS.escape(key)}"]`);
  (card?.querySelector(act ? `[data-act="${act}"]` : 'a') ?? card?.querySelector('a'))?.focus();
}

/** Attributes that depend on the user, not on the data. */
const USER_STATE = new Set(['open', 'data-over']);

function morph(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  if ('island' in old.dataset || 'island' in fresh.dataset) {
    if (old.version !== fresh.version) old.replaceWith(fresh);
    return;
  }
  const { value, checked } = fresh;
  const hasNewValue = old.getAttribute('value') !== fresh.getAttribute('value');
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !USER_STATE.has(name)) old.removeAttribute(name);
  }
  for (const attribute of fresh.attributes) {
    if (old.getAttribute(attribute.name) !== attribute.value) old.setAttribute(attribute.name, attribute.value);
  }
  morphChildren(old, fresh);
  if (old.type === 'checkbox') old.checked = checked;
  else if (old.nodeName === 'SELECT' && old.value !== value) old.value = value;
  else if (old.nodeName === 'INPUT' && hasNewValue && old !== document.activeElement) old.value = value;
}

function morphChildren(old, fresh) {
  const wanted = new Set([...fresh.children].map((child) => child.dataset.key));
  const byKey = new Map();
  for (const child of [...old.children]) {
    const { key } = child.dataset;
    if (key && !wanted.has(key)) child.remove();
    else if (key) byKey.set(key, child);
  }
  let cursor = old.firstChild;
  for (const next of [...fresh.childNodes]) {
    const key = next.dataset?.key;
    const match = key ? byKey.get(key) : cursor?.nodeName === next.nodeName && !cursor.dataset?.key && cursor;
    if (!match) {
      old.insertBefore(next, cursor);
      if (next.matches?.('.card')) addedCards.push(next);
      continue;
    }
    if (match === cursor) cursor = cursor.nextSibling;
    else if (old.moveBefore) old.moveBefore(match, cursor);
    else old.insertBefore(match, cursor);
    morph(match, next);
  }
  while (cursor) {
    const next = cursor.nextSibling;
    cursor.remove();
    cursor = next;
  }
}

function highlight(element) {
  if (matchMedia('(prefers-reduced-motion: reduce)').matches) return;
  element.animate([{ backgroundColor: 'var(--selected)' }, {}], 1800);
}

export const sleep = (ms = 0) => new Promise((resolve) => setTimeout(resolve, ms));

/** Offer `parts` as a download. The type keeps a browser from interpreting the content. */
export function saveFile(name, parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: 'application/octet-stream' }));
  h('a', { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}

const menu = document.getElementById('menu');

/** Show a popover below `anchor`, or else above it. One that covered it would get the second tap of a double tap. */
export function openMenu(anchor, title, content) {
  menu.replaceChildren(h('div', {}, h('p', { id: 'menu-title' }, title), content));
  menu.showPopover();
  const box = anchor.getBoundingClientRect();
  // It stays on the screen when that is turned or resized.
  menu.style.left = `clamp(8px, ${box.right - menu.offsetWidth}px, 100vw - ${menu.offsetWidth + 8}px)`;
  const hasRoom = box.bottom + menu.offsetHeight + 12 <= innerHeight;
  menu.style.top = `${Math.max(8, hasRoom ? box.bottom + 4 : box.top - menu.offsetHeight - 4)}px`;
  menu.querySelector('input, button:enabled')?.focus();
}

export const closeMenu = () => menu.hidePopover();

/** Ask for one line of text, and submit it to the action `act`. */
export const openPrompt = (anchor, title, act, label) => openMenu(anchor, title, h('form.inline', { 'data-submit': act },
  h('input', { name: 'text', required: true, maxlength: 100, autocomplete: 'off', 'aria-labelledby': 'menu-title' }),
  h('button.primary', {}, label)));

/** Ask before the action `act`, which gets `data` as its dataset. */
export const openConfirmation = (anchor, title, text, act, label, data) => openMenu(anchor, title, h('div.editor', {},
  h('div', {}, text), button('.primary', act, label, data)));

/** Confirm an action, briefly on screen and to screen readers. */
export function notify(text, undo) {
  toast('notice', text);
  if (!undo) return;
  const control = h('button', { type: 'button' }, 'Undo');
  control.onclick = () => {
    toast('notice', '');
    undo();
  };
  document.getElementById('notice').append(' ', control);
}

export const describe = (error) => [error.message, error.hint].filter(Boolean).join(': ');

export const showError = (error) => toast('error', describe(error));

let toastTimer;
function toast(id, text) {
  // Anything behind an open dialog is neither visible nor read out.
  const container = document.querySelector('dialog[open]') ?? document.body;
  for (const other of ['notice', 'error']) {
    const line = document.getElementById(other);
    if (line.parentNode !== container) container.append(line);
    line.textContent = other === id ? text : '';
  }
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => toast('notice', ''), NOTICE_MS);
}
