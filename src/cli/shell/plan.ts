/** Draws a query plan as a tree, as sqlite3 does. */

import type { PlanStep } from '../../base/lib/statement-statistics.ts';
import { onOneLine } from '../../base/lib/terminal-text.ts';

export function planLines(steps: readonly PlanStep[], parent = 0, indent = ''): string[] {
  // A child's id is always greater than its parent's. Checking this rules out endless recursion.
  const children = steps.filter(step => step.parent === parent && step.id > parent);
  return children.flatMap(({ id, detail }, position) => {
    const isLast = position === children.length - 1;
    return [
      `${indent}${isLast ? '`--' : '|--'}${onOneLine(detail)}`,
      ...planLines(steps, id, `${indent}${isLast ? '   ' : '|  '}`),
    ];
  });
}
