// What a person has entered and not yet sent. It outlasts the form's closing, and a reload of the tab.
//
// A form with a `data-key` has a draft. That holds the value of each field that was changed, and the
// value that the field had before, which may be out of date by the time the form is sent.

import { forget, recall, remember } from './memory.js';

const storageKey = (form) => `mesh-draft ${form.dataset.key}`;
const draftOf = (form) => recall(storageKey(form)) ?? {};
const property = (field) => (field.type === 'checkbox' ? 'checked' : 'value');
const firstValue = (field) => (field.defaultValue ?? field.querySelector('[selected]').value).replace(/\r\n?/g, '\n');
const restored = new WeakSet();

export const hasDraft = (form) => Object.keys(draftOf(form)).length > 0;

/** The text that a field had before the person began to change it. */
export const seenIn = (field) => draftOf(field.form)[field.name]?.seen ?? firstValue(field);

/** Count the person's change of a field as one of the text `seen`. */
export function keep(field, seen = seenIn(field)) {
  const draft = { ...draftOf(field.form), [field.name]: { value: field[property(field)], seen } };
  remember(storageKey(field.form), draft);
}

/** Empty a form that has been sent or cancelled. */
export function discard(form) {
  forget(storageKey(form));
  form.reset();
}

/** Pass a composer's text to `send`, and remove it if that returns a result. What is typed meanwhile stays. */
export async function sendText(form, send) {
  const sent = form.text.value;
  const result = await send(sent);
  if (!result) return result;
  // The person may have left and come back, to a new element.
  const current = document.querySelector(`form[data-key="${CSS.escape(form.dataset.key)}"]`) ?? form;
  const { value } = current.text;
  discard(current);
  current.text.value = value.startsWith(sent) ? value.slice(sent.length).trimStart() : value;
  if (current.text.value) keep(current.text);
  return result;
}

function restore() {
  for (const form of document.querySelectorAll('form[data-key]')) {
    if (restored.has(form)) continue;
    restored.add(form);
    for (const [name, { value }] of Object.entries(draftOf(form))) {
      const field = form.elements[name];
      if (field) field[property(field)] = value;
    }
  }
}

new MutationObserver(restore).observe(document.body, { childList: true, subtree: true });
for (const type of ['input', 'change']) {
  document.addEventListener(type, ({ target }) => target.name && target.form?.dataset.key && keep(target), true);
}
