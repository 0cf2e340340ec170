// A press counts only for the control that the person has aimed at.
//
// The page changes by itself, so a finger may land on a control that was not there a moment ago: the
// second tap of a double tap, or a tap just after a colleague's change has moved a list.

import { showError } from './dom.js';

const CONTROLS = '[data-act], form button, #notice button';
/** Until this long after an action has ended, a press at the same place is part of a double tap. */
const DOUBLE_MS = 1000;
/** A person needs about this long to see that a control has taken the place of another. */
const NOTICING_MS = 700;
/** On a busy device, a press may reach the page this long after it was made. */
const LATE_MS = 30_000;

/** The last press: the place of its control or link, none for a key, and when its action has ended. */
let last;
/** The menu that was open when a pointer last went down. */
let menuAtPress;
/** When each control has last taken the place of another, by its purpose. */
const arrivals = new Map();

const contains = (box, { clientX: x, clientY: y }) => box.left <= x && x <= box.right && box.top <= y && y <= box.bottom;
const overlap = (one, other) => one.left < other.right && other.left < one.right && one.top < other.bottom && other.top < one.bottom;

/** What a control does, and to which item. An element can be drawn again with another purpose. */
const purposeOf = (control) => JSON.stringify([control.dataset, control.closest('[data-key]')?.dataset.key]);

const placesIn = (container) => [...container.querySelectorAll(CONTROLS)]
  .map((control) => ({ control, box: control.getBoundingClientRect() }))
  .filter(({ box }) => box.bottom > 0 && box.top < innerHeight)
  .map(({ control, box }) => ({ purpose: purposeOf(control), box }));

/** Call `redraw`, and note the controls of `container` that it puts where others have been. */
export function watchingPlaces(container, redraw) {
  const before = placesIn(container);
  redraw();
  const now = performance.now();
  for (const [purpose, at] of arrivals) if (now > at + LATE_MS) arrivals.delete(purpose);
  for (const { purpose, box } of placesIn(container)) {
    const earlier = before.filter((place) => overlap(place.box, box));
    if (earlier.length > 0 && earlier.every((place) => place.purpose !== purpose)) arrivals.set(purpose, now);
  }
}

/** Take further presses at the place of the last one as parts of it, until `action` has ended. */
export async function asOnePress(action) {
  const press = last ?? {};
  press.endedAt = Infinity;
  try {
    await action();
  } finally {
    press.endedAt = performance.now();
  }
}

addEventListener('pointerdown', () => {
  menuAtPress = document.querySelector(':popover-open');
}, true);

// Scripts, and the assistive tools that use them, do not aim.
addEventListener('click', (event) => {
  if (!event.isTrusted) return;
  const isKey = event.detail === 0;
  const control = event.target.closest(CONTROLS);
  const isSamePlace = last && (isKey ? !last.box : last.box && contains(last.box, event));
  // A link may be followed twice, but may also open a page that has a control at its place.
  const isDouble = isSamePlace && (control || !last.isLink) && event.timeStamp < last.endedAt + DOUBLE_MS;
  const isUnseen = control && !isKey && event.timeStamp < arrivals.get(purposeOf(control)) + NOTICING_MS;
  if (!isDouble && !isUnseen) {
    const pressed = control ?? event.target.closest('a');
    last = pressed && { box: !isKey && pressed.getBoundingClientRect(), endedAt: event.timeStamp, isLink: !control };
    return;
  }
  event.preventDefault();
  event.stopPropagation();
  // The browser has closed the menu that the first press of a double tap had opened.
  if (isDouble && !isKey) menuAtPress?.togglePopover(true);
  if (!isDouble) showError({ message: 'The page has just changed under your press, so nothing was done' });
}, true);

addEventListener('keydown', (event) => {
  if (event.key !== 'Enter' && event.key !== ' ') last = null;
  // A key that is held down would also press the button that takes the focus, as in a confirmation.
  else if (event.repeat && event.target.matches('button')) event.preventDefault();
}, true);
