/**
 * The file names in one simulated directory.
 *
 * | change since the last `syncDirectory` | what a power failure can leave                                       |
 * | ------------------------------------- | -------------------------------------------------------------------- |
 * | creation, removal                     | each one done or not                                                 |
 * | rename                                | done or not, both names together                                     |
 * | several changes of one name           | a later one survives only if the earlier ones do                     |
 * | `syncDirectory` that failed           | as if it was not called; a later one that succeeds makes all durable |
 */

import type { SeededRandom } from '../lib/random.ts';
import type { FileContent } from './file-content.ts';

/** An atomic update of one or more names, each with its new content. `undefined` removes the name. */
type DirectoryChange = readonly (readonly [name: string, content: FileContent | undefined])[];

export type ContentMapper = (content: FileContent) => FileContent;

export class Directory {
  readonly #visible = new Map<string, FileContent>();
  readonly #durable = new Map<string, FileContent>();
  #unsyncedChanges: DirectoryChange[] = [];
  #changeCount = 0;

  get names(): string[] {
    return [...this.#visible.keys()];
  }

  /** The sequence number of the last change. Pass it to `markSynced`. */
  get lastChange(): number {
    return this.#changeCount;
  }

  get(name: string): FileContent | undefined {
    return this.#visible.get(name);
  }

  change(change: DirectoryChange): void {
    applyChange(this.#visible, change);
    this.#unsyncedChanges.push(change);
    this.#changeCount++;
  }

  /** Makes all changes up to sequence number `lastChange` durable, after a successful sync. */
  markSynced(lastChange: number): void {
    const count = this.#unsyncedChanges.length - (this.#changeCount - lastChange);
    for (const change of this.#unsyncedChanges.splice(0, Math.max(0, count))) applyChange(this.#durable, change);
  }

  *contents(): Generator<FileContent> {
    yield* this.#visible.values();
  }

  clone(map: ContentMapper): Directory {
    const copy = new Directory();
    for (const [name, content] of this.#visible) copy.#visible.set(name, map(content));
    for (const [name, content] of this.#durable) copy.#durable.set(name, map(content));
    copy.#unsyncedChanges = this.#unsyncedChanges.map(change =>
      change.map(([name, content]) => [name, content && map(content)]),
    );
    copy.#changeCount = this.#changeCount;
    return copy;
  }

  /** Returns one possible state of the directory after a power failure. `map` does the same for each file's content. */
  afterPowerFailure(random: SeededRandom, map: ContentMapper): Directory {
    const survivors = new Map(this.#durable);
    const lostNames = new Set<string>();
    const chance = random.pick([0, 1, 0.5, 0.5]);
    for (const change of this.#unsyncedChanges) {
      if (random.float() < chance && !change.some(([name]) => lostNames.has(name))) applyChange(survivors, change);
      else for (const [name] of change) lostNames.add(name);
    }
    const after = new Directory();
    for (const [name, content] of survivors) {
      const left = map(content);
      after.#visible.set(name, left);
      after.#durable.set(name, left);
    }
    return after;
  }
}

function applyChange(names: Map<string, FileContent>, change: DirectoryChange): void {
  for (const [name, content] of change) {
    if (content === undefined) names.delete(name);
    else names.set(name, content);
  }
}
