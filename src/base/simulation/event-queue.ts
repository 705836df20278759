/** Events ordered by time, and for the same time in the order in which they were added. A binary heap. */

import type { Timer } from '../host/types.ts';

/** A smaller heap is not worth compacting. */
const MIN_COMPACTION_SIZE = 64;

export class QueuedEvent implements Timer {
  readonly timeMs: number;
  readonly sequence: number;
  /** Undefined if the event was cancelled. */
  run: (() => void) | undefined;

  constructor(timeMs: number, sequence: number, run: () => void) {
    this.timeMs = timeMs;
    this.sequence = sequence;
    this.run = run;
  }

  cancel(): void {
    this.run = undefined;
  }
}

export class EventQueue {
  #heap: QueuedEvent[] = [];
  #sequence = 0;
  #compactionSize = MIN_COMPACTION_SIZE;

  add(timeMs: number, run: () => void): QueuedEvent {
    if (this.#heap.length >= this.#compactionSize) this.#compact();
    const event = new QueuedEvent(timeMs, this.#sequence++, run);
    this.#insert(event);
    return event;
  }

  /** Most timeouts are cancelled long before they are due, and would make up nearly all of the heap. */
  #compact(): void {
    const events = this.#heap;
    this.#heap = [];
    for (const event of events) if (event.run !== undefined) this.#insert(event);
    this.#compactionSize = Math.max(MIN_COMPACTION_SIZE, 2 * this.#heap.length);
  }

  #insert(event: QueuedEvent): void {
    const heap = this.#heap;
    let position = heap.length;
    while (position > 0) {
      const parent = (position - 1) >> 1;
      if (!isBefore(event, heap[parent]!)) break;
      heap[position] = heap[parent]!;
      position = parent;
    }
    heap[position] = event;
  }

  /** Returns the next event that was not cancelled. */
  peek(): QueuedEvent | undefined {
    while (this.#heap.length > 0 && this.#heap[0]!.run === undefined) this.#removeFirst();
    return this.#heap[0];
  }

  take(): QueuedEvent | undefined {
    const event = this.peek();
    if (event !== undefined) this.#removeFirst();
    return event;
  }

  #removeFirst(): void {
    const heap = this.#heap;
    const last = heap.pop()!;
    if (heap.length === 0) return;
    let position = 0;
    for (;;) {
      let child = position * 2 + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && isBefore(heap[child + 1]!, heap[child]!)) child++;
      if (!isBefore(heap[child]!, last)) break;
      heap[position] = heap[child]!;
      position = child;
    }
    heap[position] = last;
  }
}

function isBefore(a: QueuedEvent, b: QueuedEvent): boolean {
  return a.timeMs < b.timeMs || (a.timeMs === b.timeMs && a.sequence < b.sequence);
}
