/** Displays a query plan as a tree. */

import { h } from './dom.ts';

export type PlanRow = readonly [id: number, parent: number, unused: number, detail: string];

/** Returns the tree for the result rows of EXPLAIN QUERY PLAN. */
export function planTree(rows: readonly PlanRow[], { hasLegend = true } = {}): HTMLElement {
  if (rows.length === 0) return h('p.quiet', {}, 'This statement has no query plan.');
  return h(
    'div.plan',
    {},
    branch(rows, 0),
    hasLegend &&
      h(
        'p.quiet',
        {},
        'SEARCH … USING looks rows up by a key or an index. SCAN reads all rows of a table or an index.',
      ),
  );
}

function branch(rows: readonly PlanRow[], parent: number): HTMLElement | undefined {
  const steps = rows.filter(([, stepParent]) => stepParent === parent);
  if (steps.length === 0) return undefined;
  return h(
    'ul',
    {},
    ...steps.map(([id, , , detail]) =>
      h('li', {}, h('code', {}, detail), isFullScan(detail) && h('span.badge.warn', {}, 'full scan'), branch(rows, id)),
    ),
  );
}

const isFullScan = (detail: string): boolean => /^SCAN (?!CONSTANT)/.test(detail) && !/VIRTUAL TABLE/.test(detail);
