/** The pinned versions of a database. `page-store.ts` explains what they protect. */

import { NONE, type ImageNodes } from './nodes.ts';

/**
 * A version that must stay readable. It has a list of the page images that only it and older pins still need. The list
 * is doubly linked through the `retained` fields of the nodes.
 */
export class VersionPin {
  readonly #nodes: ImageNodes;
  /** The number by which nodes refer to this pin. */
  readonly number: number;
  version = 0;
  references = 0;
  #first = NONE;

  constructor(nodes: ImageNodes, number: number) {
    this.#nodes = nodes;
    this.number = number;
  }

  retain(node: number): void {
    const nodes = this.#nodes;
    nodes.owner[node] = this.number;
    nodes.retainedNext[node] = this.#first;
    nodes.retainedPrevious[node] = NONE;
    if (this.#first !== NONE) nodes.retainedPrevious[this.#first] = node;
    this.#first = node;
  }

  remove(node: number): void {
    const nodes = this.#nodes;
    const next = nodes.retainedNext[node]!;
    const previous = nodes.retainedPrevious[node]!;
    if (next !== NONE) nodes.retainedPrevious[next] = previous;
    if (previous === NONE) this.#first = next;
    else nodes.retainedNext[previous] = next;
  }

  /** Removes a node from the list and returns it; NONE if the list is empty. */
  take(): number {
    const node = this.#first;
    if (node !== NONE) this.remove(node);
    return node;
  }
}
