/** Checks at short intervals that a restart would find all its files (design rules, "Lost files"). */

import { messageOf } from '../lib/errors.ts';
import type { Finding } from '../lib/finding.ts';
import type { CoreLoop } from './core-loop.ts';

const INTERVAL_MS = 2000;
/** A check that fails or hangs for this long is reported. */
const OVERDUE_MS = 8000;
const NAMED_FILES = 3;

const DETACHED =
  'the file "pages" was removed or replaced, so each snapshot copies all databases: restart this node to create it again';

export class FileWatch {
  readonly #loop: CoreLoop;
  /** Never rejects. */
  #running: Promise<void> | undefined = undefined;
  #nextMs: number;
  /** When the first check began that has not succeeded. */
  #pendingSinceMs: number | undefined = undefined;
  #error: string | undefined = undefined;

  constructor(loop: CoreLoop) {
    this.#loop = loop;
    this.#nextMs = loop.clock.monotonicMs() + INTERVAL_MS;
  }

  tick(): void {
    if (this.#running !== undefined || this.#loop.clock.monotonicMs() < this.#nextMs) return;
    this.#running = this.#check().finally(() => (this.#running = undefined));
  }

  /** Checks a last time, while the node can still repair the directory. Does not reject. */
  async stop(): Promise<void> {
    await this.#running;
    await this.#check();
  }

  get findings(): Finding[] {
    const { clock, log } = this.#loop;
    const { misplacedFiles: names } = log;
    if (names.length > 0) {
      const more = names.length > NAMED_FILES ? ` and ${names.length - NAMED_FILES} more` : '';
      const message =
        `another program removed, replaced or added ${names.slice(0, NAMED_FILES).join(', ')}${more} in the data ` +
        `directory: do not stop this node until it has repaired that${this.#error === undefined ? '' : ` (${this.#error})`}`;
      return [{ kind: 'files-lost', severity: 'unsafe-restart', message }];
    }
    if (clock.monotonicMs() - (this.#pendingSinceMs ?? Infinity) > OVERDUE_MS) {
      const message = `the data directory cannot be checked (${this.#error ?? 'the disk does not respond'}): check the disk`;
      return [{ kind: 'files-unchecked', severity: 'problem', message }];
    }
    return log.pages?.isDetached === true
      ? [{ kind: 'page-file-detached', severity: 'warning', message: DETACHED }]
      : [];
  }

  async #check(): Promise<void> {
    const { clock, log, logger } = this.#loop;
    const startMs = clock.monotonicMs();
    this.#nextMs = startMs + INTERVAL_MS;
    this.#pendingSinceMs ??= startMs;
    try {
      await log.checkFiles();
      this.#pendingSinceMs = this.#error = undefined;
    } catch (error) {
      if (this.#error === undefined) {
        logger.warn({ error: messageOf(error) }, 'the data directory could not be checked or repaired');
      }
      this.#error = messageOf(error);
    }
  }
}
