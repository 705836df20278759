/** Links to a page and its state, such as `#tables?database=shop&table=item`. The browser never sends them to the node. */

export type LinkValues = Readonly<Record<string, string | number | readonly string[] | undefined>>;

/** Builds the URL fragment for a page. An array value repeats its parameter. Undefined and empty values are omitted. */
export function linkTo(page: string, values: LinkValues = {}): string {
  const pairs = Object.entries(values).flatMap(([name, value]) =>
    [value ?? []].flat().map(each => [name, String(each)]),
  );
  const query = String(new URLSearchParams(pairs.filter(([, value]) => value !== '')));
  return query === '' ? `#${page}` : `#${page}?${query}`;
}

export function readLink(hash: string): { readonly page: string; readonly values: URLSearchParams } {
  const [, page = '', query] = /^#?([^?]*)\??(.*)$/s.exec(hash)!;
  return { page, values: new URLSearchParams(query) };
}

/** Whether the database or table differs between two links. If so, the second gets a browser history entry. */
export function isOtherObject(former: string, next: string): boolean {
  const [before, after] = [readLink(former).values, readLink(next).values];
  return ['database', 'table'].some(name => before.has(name) && before.get(name) !== after.get(name));
}
