/**
 * The bookkeeping of page images. Each stored image has one *node*, a record that has nothing to do with the nodes of a
 * cluster. It has the image's page and version, the version up to which the image is valid, its neighbours in the
 * page's chain, and the list of retained images that it is in. Nodes are numbers, and their fields are in typed arrays.
 * The garbage collector therefore need not visit them.
 *
 * Invariants
 * 1. A page's chain goes from its newest image (the head) to older ones, with strictly decreasing versions.
 * 2. `end` is the first version for which the image is not used; Infinity while the newest one uses it.
 * 3. A node is in a retained list if and only if `end` is finite.
 */

export const NO_NODE = -1;

const INITIAL_CAPACITY = 8;

function growArray<T extends Float64Array | Int32Array>(array: T, capacity: number): T {
  const bigger = new (array.constructor as new (length: number) => T)(capacity);
  bigger.set(array);
  return bigger;
}

export class ImageNodes {
  version: Float64Array = new Float64Array(INITIAL_CAPACITY);
  end: Float64Array = new Float64Array(INITIAL_CAPACITY);
  page: Int32Array = new Int32Array(INITIAL_CAPACITY);
  image: Int32Array = new Int32Array(INITIAL_CAPACITY);
  older: Int32Array = new Int32Array(INITIAL_CAPACITY);
  newer: Int32Array = new Int32Array(INITIAL_CAPACITY);
  /** The neighbours in the retained list. */
  retainedNext: Int32Array = new Int32Array(INITIAL_CAPACITY);
  retainedPrevious: Int32Array = new Int32Array(INITIAL_CAPACITY);
  /** The number of the pin whose retained list contains the node. */
  owner: Int32Array = new Int32Array(INITIAL_CAPACITY);
  /** The head of the free list, which is linked through `older`. */
  #freeHead = NO_NODE;
  #nextUnused = 0;

  allocate(): number {
    if (this.#freeHead !== NO_NODE) {
      const node = this.#freeHead;
      this.#freeHead = this.older[node]!;
      return node;
    }
    if (this.#nextUnused === this.version.length) this.#grow(this.version.length * 2);
    return this.#nextUnused++;
  }

  free(node: number): void {
    this.older[node] = this.#freeHead;
    this.#freeHead = node;
  }

  #grow(capacity: number): void {
    this.version = growArray(this.version, capacity);
    this.end = growArray(this.end, capacity);
    this.page = growArray(this.page, capacity);
    this.image = growArray(this.image, capacity);
    this.older = growArray(this.older, capacity);
    this.newer = growArray(this.newer, capacity);
    this.retainedNext = growArray(this.retainedNext, capacity);
    this.retainedPrevious = growArray(this.retainedPrevious, capacity);
    this.owner = growArray(this.owner, capacity);
  }
}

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
  #first = NO_NODE;

  constructor(nodes: ImageNodes, number: number) {
    this.#nodes = nodes;
    this.number = number;
  }

  retain(node: number): void {
    const nodes = this.#nodes;
    nodes.owner[node] = this.number;
    nodes.retainedNext[node] = this.#first;
    nodes.retainedPrevious[node] = NO_NODE;
    if (this.#first !== NO_NODE) nodes.retainedPrevious[this.#first] = node;
    this.#first = node;
  }

  remove(node: number): void {
    const nodes = this.#nodes;
    const next = nodes.retainedNext[node]!;
    const previous = nodes.retainedPrevious[node]!;
    if (next !== NO_NODE) nodes.retainedPrevious[next] = previous;
    if (previous === NO_NODE) this.#first = next;
    else nodes.retainedNext[previous] = next;
  }

  /** Removes a node from the list and returns it; `NO_NODE` if the list is empty. */
  take(): number {
    const node = this.#first;
    if (node !== NO_NODE) this.remove(node);
    return node;
  }
}
