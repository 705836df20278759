/**
 * Decides whether a position is from this cluster's log. A recovered cluster uses the indexes of lost entries again, in
 * other terms. A position is genuine if the log has, or had, an entry of its term at its index or later.
 */

import type { FeedNode } from './interfaces.ts';

const MAX_TERMS = 100;

export class KnownTerms {
  readonly #node: FeedNode;
  /** The last index that was seen in each term. It outlives the entries, which a busy log drops within seconds. */
  readonly #lastIndexes = new Map<number, number>();

  constructor(node: FeedNode) {
    this.#node = node;
  }

  /** Must be called when entries were applied. */
  applied(index: number): void {
    const term = this.#node.termAt(index);
    if (term !== undefined) this.#lastIndexes.set(term, index);
    if (this.#lastIndexes.size > MAX_TERMS) this.#lastIndexes.delete(this.#lastIndexes.keys().next().value!);
  }

  /** Returns whether an applied entry has this term, or undefined if this node cannot know. */
  matches(index: number, term: number): boolean | undefined {
    const actual = this.#node.termAt(index);
    if (actual !== undefined) return actual === term;
    return this.#node.oldestTerm() === term || index <= (this.#lastIndexes.get(term) ?? -1) ? true : undefined;
  }
}
