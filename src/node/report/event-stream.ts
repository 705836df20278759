/** Sends events to any number of listeners. Each has its own async iterator, and a queue of limited length. */

/** The maximum length of a listener's queue. When the queue is full, the oldest event is dropped. */
const MAX_QUEUED = 1000;

interface Listener<Event> {
  readonly queue: Event[];
  wake: (() => void) | undefined;
}

export class EventStream<Event> {
  readonly #listeners = new Set<Listener<Event>>();
  #ended = false;

  emit(event: Event): void {
    for (const listener of this.#listeners) {
      if (listener.queue.length >= MAX_QUEUED) listener.queue.shift();
      listener.queue.push(event);
      listener.wake?.();
    }
  }

  /** Ends each iterator once it has yielded its queued events. */
  end(): void {
    this.#ended = true;
    for (const listener of this.#listeners) listener.wake?.();
  }

  /** Returns an iterator over all future events. */
  listen(): AsyncIterableIterator<Event> {
    const listener: Listener<Event> = { queue: [], wake: undefined };
    this.#listeners.add(listener);
    return this.#iterate(listener);
  }

  async *#iterate(listener: Listener<Event>): AsyncGenerator<Event> {
    try {
      for (;;) {
        const event = listener.queue.shift();
        if (event !== undefined) yield event;
        else if (this.#ended) return;
        else await new Promise<void>(resolve => (listener.wake = resolve));
      }
    } finally {
      this.#listeners.delete(listener);
    }
  }
}
