/** Checks periodically that the data directory has all files that a restart needs (design rules, "Lost files"). */

import { messageOf } from '../../base/lib/errors.ts';
import type { Finding } from '../../base/lib/finding.ts';
import type { RaftLoop } from './raft-loop.ts';

const FILE_CHECK_INTERVAL_MS = 2000;
/** Checks that keep failing or hanging for this long are reported as a finding. */
const OVERDUE_MS = 8000;
const MAX_LISTED_FILES = 3;

const DETACHED_MESSAGE =
  'the file "pages" was removed or replaced, so each snapshot copies all databases: restart this node to create it again';

export class FileMonitor {
  readonly #loop: RaftLoop;
  /** The check in progress, if any. The promise never rejects. */
  #running: Promise<void> | undefined = undefined;
  #nextCheckMs = -Infinity;
  /** When the first check since the last successful one began; undefined if the latest check succeeded. */
  #pendingSinceMs: number | undefined = undefined;
  #error: string | undefined = undefined;

  constructor(loop: RaftLoop) {
    this.#loop = loop;
  }

  tick(): void {
    if (this.#running !== undefined || this.#loop.clock.monotonicMs() < this.#nextCheckMs) return;
    this.#running = this.#check().finally(() => (this.#running = undefined));
  }

  /** Runs a final check, while the node can still repair the directory. Never rejects. */
  async stop(): Promise<void> {
    await this.#running;
    await this.#check();
  }

  get findings(): Finding[] {
    const { clock, log } = this.#loop;
    const { misplacedFiles, quarantinedFiles } = log;
    const findings: Finding[] = [];
    if (misplacedFiles.length > 0) {
      const cause = this.#error === undefined ? '' : ` (${this.#error})`;
      const message =
        `another program removed, replaced or added ${formatFileNames(misplacedFiles)} in the data directory: ` +
        `do not stop this node until it has repaired that${cause}`;
      findings.push({ kind: 'files-lost', severity: 'unsafe-restart', message });
    } else if (clock.monotonicMs() - (this.#pendingSinceMs ?? Infinity) > OVERDUE_MS) {
      const message = `the data directory cannot be checked (${this.#error ?? 'the disk does not respond'}): check the disk`;
      findings.push({ kind: 'files-unchecked', severity: 'problem', message });
    } else if (log.pages?.isDetached === true) {
      findings.push({ kind: 'page-file-detached', severity: 'warning', message: DETACHED_MESSAGE });
    }
    if (quarantinedFiles.length > 0) {
      const message = `this node set aside ${formatFileNames(quarantinedFiles)}, which it does not need: find the cause, then delete them`;
      findings.push({ kind: 'files-set-aside', severity: 'warning', message });
    }
    return findings;
  }

  async #check(): Promise<void> {
    const { clock, log, logger } = this.#loop;
    const startMs = clock.monotonicMs();
    this.#nextCheckMs = startMs + FILE_CHECK_INTERVAL_MS;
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

function formatFileNames(names: readonly string[]): string {
  const more = names.length > MAX_LISTED_FILES ? ` and ${names.length - MAX_LISTED_FILES} more` : '';
  return names.slice(0, MAX_LISTED_FILES).join(', ') + more;
}
