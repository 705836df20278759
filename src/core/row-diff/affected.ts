/** Works out which subtrees and overflow chains can differ between two versions. */

import { Ancestors } from './ancestors.ts';
import { Chains } from './chains.ts';
import { isSameBytes, TreePage, type BtreeFile } from './file.ts';
import { Freelist } from './freelist.ts';
import type { PageHints } from './hints.ts';
import type { DiffTable } from './schema.ts';
import { MalformedPageError, readPage, type PageNumbers, type Pausable } from './view.ts';

/** For pages that both versions use. Either response may be a false positive, which costs only a comparison. */
export interface Affected {
  subtree(root: number): boolean;
  chain(head: number): boolean;
}

/** Below this number, locating the changed pages costs little. */
const MIN_REWRITTEN_PAGES = 256;

/** After a VACUUM or an import, comparing the wanted tables in full costs less than locating every page. */
function isRewritten({ view }: BtreeFile, changed: PageNumbers): boolean {
  let count = 0;
  for (const page of changed) if (page <= view.size) count++;
  return count >= Math.max(MIN_REWRITTEN_PAGES, 0.9 * view.size);
}

/**
 * If a subtree or a chain differs between the versions, the first page that differs is in both of them, below the same
 * pages. It is therefore enough to locate the changed pages in the new version, whose tables are `tables`.
 */
export function* findAffected(
  [before, after]: readonly [BtreeFile, BtreeFile],
  changed: PageNumbers,
  tables: readonly DiffTable[],
  hints: PageHints,
): Pausable<Affected> {
  if (isRewritten(after, changed)) return { subtree: () => true, chain: head => head !== 0 };
  const ancestors = new Ancestors(after, tables, hints);
  const freelist = new Freelist(after);
  const overflows: number[] = [];
  for (const page of changed) {
    if (page === 1 || page > before.view.size || page > after.view.size || after.isPointerMap(page)) continue;
    const bytes = yield* readPage(after.view, page);
    if (after.looksLikeOverflow(page, bytes)) {
      const old = yield* readPage(before.view, page);
      if (before.looksLikeOverflow(page, old) && !isSameBytes(old, bytes)) overflows.push(page);
      continue;
    }
    try {
      yield* ancestors.find(new TreePage(page, bytes, after.usable));
    } catch (error) {
      // A free page can have any content.
      if (!(error instanceof MalformedPageError) || !(yield* freelist.has(page))) throw error;
    }
  }
  const chains = new Chains(after, hints, freelist, ancestors);
  if (overflows.length > 0) for (const page of changed) if (page <= after.view.size) yield* chains.learn(page);
  for (const page of overflows) yield* chains.find(page);
  return {
    subtree: root => changed.has(root) || ancestors.pages.has(root) || chains.owners.has(root),
    chain: head => chains.heads.has(head),
  };
}
