/** A queue in which databases take turns. The jobs of one database keep their order. */

export class FairQueue<Job extends { readonly databaseKey: string }> {
  /** The database that has waited longest for a turn is first. */
  readonly #databases = new Map<string, Set<Job>>();

  get isEmpty(): boolean {
    return this.#databases.size === 0;
  }

  has(job: Job): boolean {
    return this.#databases.get(job.databaseKey)?.has(job) === true;
  }

  add(job: Job): void {
    const jobs = this.#databases.get(job.databaseKey) ?? new Set();
    this.#databases.set(job.databaseKey, jobs.add(job));
  }

  delete(job: Job): void {
    const jobs = this.#databases.get(job.databaseKey);
    jobs?.delete(job);
    if (jobs?.size === 0) this.#databases.delete(job.databaseKey);
  }

  /** Returns the next job that is ready. The database with the fewest `running` jobs goes first. */
  peek(running: readonly Job[], isReady: (job: Job) => boolean): Job | undefined {
    let next: Job | undefined;
    let fewest = Infinity;
    for (const [key, jobs] of this.#databases) {
      const count = running.filter(({ databaseKey }) => databaseKey === key).length;
      const ready = count < fewest ? find(jobs, isReady) : undefined;
      if (ready === undefined) continue;
      next = ready;
      fewest = count;
      if (count === 0) break;
    }
    return next;
  }

  /** Like `peek`, but removes the job, and ends the turn of its database. */
  take(running: readonly Job[] = [], isReady: (job: Job) => boolean = () => true): Job | undefined {
    const next = this.peek(running, isReady);
    if (next === undefined) return undefined;
    this.#moveToEnd(next.databaseKey);
    this.delete(next);
    return next;
  }

  /** Removes and returns all jobs. */
  drain(): Job[] {
    const all = [...this.#databases.values()].flatMap(jobs => [...jobs]);
    this.#databases.clear();
    return all;
  }

  #moveToEnd(key: string): void {
    const jobs = this.#databases.get(key)!;
    this.#databases.delete(key);
    this.#databases.set(key, jobs);
  }
}

function find<T>(items: Iterable<T>, matches: (item: T) => boolean): T | undefined {
  for (const item of items) if (matches(item)) return item;
  return undefined;
}
