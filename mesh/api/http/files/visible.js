// Spelling out the controls that reorder text unseen. `mesh/core/visible_text.py` explains the rules.

const MARK = /[\u200e\u200f\u061c]/g;
const CONTROL = /[\u202a-\u202e\u2066-\u2069]/g;
const IN_NUMBER = /(?<=\p{Nd})[.,]?(?:[\u200e\u200f\u061c][.,]?)+(?=\p{Nd})/gu;
const RIGHT_TO_LEFT = /[\u05d0-\u05f2\u0620-\u08ff\ufb1d-\ufdff\ufe70-\ufefc]/;

const spell = (characters, text) =>
  text.replace(characters, (found) => `<U+${found.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}>`);

function line(text) {
  const spelled = spell(CONTROL, text);
  return RIGHT_TO_LEFT.test(spelled) ? spelled.replace(IN_NUMBER, (found) => spell(MARK, found)) : spell(MARK, spelled);
}

export const visible = (text) => (text.search(MARK) < 0 && text.search(CONTROL) < 0 ? text : text.split('\n').map(line).join('\n'));
