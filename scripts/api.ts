/** Generates the API reference, with one page per entry point. `npm test` compares it, and `npm run rewrite` writes it. */

import path from 'node:path';
import { type Declaration, exportsOf, renamed, resolve } from './api/declarations.ts';
import { ENTRY_POINTS, type EntryPoint } from './api/entry-points.ts';
import { fileOf, formatOverview, formatPage, type Page } from './api/markdown.ts';
import { referencesOf } from './api/references.ts';

function listedIn(dist: string, { index, others = {} }: EntryPoint): Declaration[] {
  const files = index === undefined ? others : { [index]: exportsOf(path.join(dist, index)), ...others };
  return Object.entries(files).flatMap(([file, entries]) =>
    entries.map(entry => {
      const [ownName, name = ownName] = entry.split(' as ') as [string, string?];
      const found = resolve(path.join(dist, file), ownName);
      if (typeof found !== 'object') throw new Error(`${file} has no ${ownName}`);
      return renamed(found, name);
    }),
  );
}

const declarationsOn = (page: Page): Declaration[] => [...page.listed, ...page.supporting];

/** Links `page` to an existing entry for a declaration. Returns false if there is none. */
function linkExisting(
  pages: readonly Page[],
  page: Page,
  wanted: Declaration,
  matches: (entry: Declaration) => boolean,
): boolean {
  for (const other of [page, ...pages]) {
    const entry = declarationsOn(other).find(
      candidate => candidate.file === wanted.file && candidate.ownName === wanted.ownName && matches(candidate),
    );
    if (entry === undefined) continue;
    if (other !== page || entry.name !== wanted.name)
      page.elsewhere.set(wanted.name, { page: other, name: entry.name });
    return true;
  }
  return false;
}

/** Returns the Markdown of each page, by its path below `docs/reference`. Throws if a signature uses an undefined type. */
export function apiReference(dist: string, entryPoints: readonly EntryPoint[] = ENTRY_POINTS): Map<string, string> {
  const pages = entryPoints.map((entryPoint): Page => ({
    entryPoint,
    listed: [],
    supporting: [],
    elsewhere: new Map(),
  }));
  for (const page of pages) {
    for (const declaration of listedIn(dist, page.entryPoint)) {
      if (!linkExisting(pages, page, declaration, ({ name }) => name === declaration.name))
        page.listed.push(declaration);
    }
  }
  const defineTypesOf = (page: Page, declaration: Declaration): void => {
    for (const [name, type] of referencesOf(declaration)) {
      if (typeof type === 'string') page.elsewhere.set(name, type);
      else if (!linkExisting(pages, page, type, () => true)) {
        if (declarationsOn(page).some(other => other.name === name))
          throw new Error(`${page.entryPoint.name} has two types named ${name}: rename one`);
        page.supporting.push(type);
        defineTypesOf(page, type);
      }
    }
  };
  for (const page of pages) for (const declaration of page.listed) defineTypesOf(page, declaration);
  return new Map([
    ['api.md', formatOverview(pages)],
    ...pages.map(page => [`api/${fileOf(page)}`, formatPage(page)] as const),
  ]);
}
