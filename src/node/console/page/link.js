/** Links to a page and its state, such as `#tables?database=shop&table=item`. The browser never sends them to the node. */

/** Builds the URL fragment for a page. An array value repeats its parameter. Undefined and empty values are omitted. */
export function linkTo(page, values = {}) {
  const pairs = Object.entries(values).flatMap(([name, value]) => [value].flat().map(each => [name, each]));
  const query = String(new URLSearchParams(pairs.filter(([, value]) => value !== undefined && value !== '')));
  return query === '' ? `#${page}` : `#${page}?${query}`;
}

export function readLink(hash) {
  const [, page, query] = /^#?([^?]*)\??(.*)$/s.exec(hash);
  return { page, values: new URLSearchParams(query) };
}

/** Whether the database or table differs between two links. If so, the second gets a browser history entry. */
export function isOtherObject(former, next) {
  const [before, after] = [readLink(former).values, readLink(next).values];
  return ['database', 'table'].some(name => before.has(name) && before.get(name) !== after.get(name));
}
