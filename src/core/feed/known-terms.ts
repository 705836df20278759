/**
 * Decides whether a feed position belongs to this cluster's log. A recovered cluster reuses the indexes of lost entries, with
 * different terms. A position is valid if the log has, or had, an entry of the position's term at or after its index.
 */

import type { FeedNode } from './interfaces.ts';

const MAX_TERMS = 100;
/** Maximum number of entries scanned for term changes at once, as after a snapshot or a period without listeners. */
const MAX_SCANNED_ENTRIES = 10_000;

export class KnownTerms {
  readonly #node: FeedNode;
  /** The last index seen in each term. Kept here because a busy log drops its entries within seconds. */
  readonly #lastIndexByTerm = new Map<number, number>();
  #lastEntry: { readonly index: number; readonly term: number | undefined } | undefined = undefined;

  constructor(node: FeedNode) {
    this.#node = node;
  }

  /** Must be called when entries were applied. */
  onApplied(index: number): void {
    const term = this.#node.termAt(index);
    // On a term change, scan the skipped entries: a leader's last entries are often applied together with its successor's first.
    if (this.#lastEntry !== undefined && this.#lastEntry.term !== term) {
      for (let earlier = Math.max(this.#lastEntry.index + 1, index - MAX_SCANNED_ENTRIES); earlier < index; earlier++)
        this.#record(earlier, this.#node.termAt(earlier));
    }
    this.#record(index, term);
    this.#lastEntry = { index, term };
  }

  #record(index: number, term: number | undefined): void {
    if (term !== undefined) this.#lastIndexByTerm.set(term, index);
    if (this.#lastIndexByTerm.size > MAX_TERMS)
      this.#lastIndexByTerm.delete(this.#lastIndexByTerm.keys().next().value!);
  }

  /** Returns whether the applied entry at `index` has this term, or undefined if this node cannot know. */
  matches(index: number, term: number): boolean | undefined {
    const actual = this.#node.termAt(index);
    if (actual !== undefined) return actual === term;
    return this.#node.oldestTerm() === term || index <= (this.#lastIndexByTerm.get(term) ?? -1) ? true : undefined;
  }
}
