// Values that outlast a reload of the tab. One that the browser has no room for lasts until the reload.

const values = new Map();

export const recall = (key) => values.get(key) ?? JSON.parse(sessionStorage.getItem(key));

export function remember(key, value) {
  values.set(key, value);
  try {
    sessionStorage.setItem(key, JSON.stringify(value));
  } catch {
    sessionStorage.removeItem(key);
  }
}

export function forget(key) {
  values.delete(key);
  sessionStorage.removeItem(key);
}
