/** Manages the replicated files for one instance of the application: the checkout, uploads and periodic scan. */

import fs from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../client/index.ts';
import type { Concern } from '../../protocol/lease/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { maySucceedLater } from '../../base/lib/retryable.ts';
import { formatList } from '../replication-check.ts';
import { MAX_FILE_BYTES, unlessMissing, type SkipReason } from './disk.ts';
import { isImported, unmarkOtherGlobs } from './first-import.ts';
import { MOVED_ROOT_MESSAGE, type FileGlobs } from './globs.ts';
import { checkOutFiles } from './checkout.ts';
import { FileStore, FilesDiverged } from './store.ts';
import { FileUploader } from './uploader.ts';

const RETRY_MS = 50;
const SCAN_INTERVAL_MS = 1000;
/** The pause between scans is at least this multiple of the time that a scan keeps the event loop busy. */
const SCAN_THROTTLE_FACTOR = 5;

export const concernFor = (
  severity: Concern['severity'],
  items: readonly string[],
  text: string,
  advice = '',
): Concern[] => (items.length === 0 ? [] : [{ severity, message: `${text}: ${formatList(items)}${advice}` }]);

const SKIP_MESSAGES: Readonly<Record<SkipReason, string>> = {
  size: `files over ${MAX_FILE_BYTES / 2 ** 20} MiB are not replicated. Move these away, or declare them with --local`,
  link: "symbolic links are not replicated. Declare these with --local. For a link to a directory, add 'LINK/**' to --replicate-files or --local",
};

const FAILURE_MESSAGE = 'files cannot be replicated';

/** Whether a concern reports files that only its machine has. It tests the text, which older supervisors send too. */
export const reportsUnreplicatedFiles = ({ message }: Concern): boolean =>
  [FAILURE_MESSAGE, MOVED_ROOT_MESSAGE, ...Object.values(SKIP_MESSAGES)].some(text => message.includes(text));

/** Returns the concerns for files that cannot be replicated. `flaws` maps each path to the reason. */
export const skippedFileConcerns = (flaws: ReadonlyMap<string, SkipReason | undefined>): Concern[] =>
  Object.entries(SKIP_MESSAGES).flatMap(([flaw, text]) =>
    concernFor('problem', [...flaws.keys()].filter(file => flaws.get(file) === flaw).toSorted(), text),
  );

export interface SessionOptions {
  readonly globs: FileGlobs;
  readonly address: string;
  /** The subdirectory of the node's data directory in which the session keeps its state. */
  readonly directory: string;
  /** Aborted when the instance has ended. */
  readonly signal: AbortSignal;
  /** Returns a client with the instance's epoch. */
  connect(): Promise<Client>;
  /** Called when `concerns` may have changed. */
  changed(): void;
}

export class FileSession {
  readonly uploader: FileUploader;
  readonly #options: SessionOptions;
  readonly #committedHashFile: string;
  readonly #asideDir: string;
  #client: Client | undefined = undefined;
  #store: FileStore | undefined = undefined;
  /** Whether the store must be reopened, because the outcome of a failed request is unknown. */
  #mustReopenStore = true;
  #lastStoreTask: Promise<unknown> = Promise.resolve();
  #lastScan: Promise<void> = Promise.resolve();
  #movedAside: readonly string[] = [];
  #isHashFileCompact = false;
  #failure: unknown = undefined;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#committedHashFile = path.join(options.directory, 'committed');
    this.#asideDir = path.join(options.directory, 'aside');
    this.uploader = new FileUploader(
      options.globs,
      work => this.#withStore(work),
      hashes => this.#recordHashes(hashes, 'a'),
    );
    options.signal.addEventListener('abort', () => void this.#client?.close({ timeoutMs: 0 }));
  }

  get concerns(): Concern[] {
    const { skippedPaths, unmatchedGlobs, heldBack } = this.uploader;
    return [
      ...concernFor('problem', this.#failure === undefined ? [] : [messageOf(this.#failure)], FAILURE_MESSAGE),
      ...concernFor(
        'problem',
        [...heldBack].map(([file, reason]) => `${file} (${reason})`).toSorted(),
        FAILURE_MESSAGE,
        '. A failover loses their latest changes. Fix the cause, or declare them with --local',
      ),
      ...skippedFileConcerns(skippedPaths),
      ...concernFor(
        'warning',
        unmatchedGlobs,
        'no file matches these entries of --replicate-files',
        `. If the application has written these files, a failover loses them: correct the glob, which is relative to ${process.cwd()}`,
      ),
      ...concernFor(
        'warning',
        this.#movedAside,
        `local files that differed from the cluster's were moved to ${this.#asideDir}`,
      ),
    ];
  }

  /** Checks out the cluster's files, and starts the periodic scan. */
  async open(): Promise<void> {
    const { globs, address, signal } = this.#options;
    const committedHashes = new Set(unlessMissing(() => fs.readFileSync(this.#committedHashFile, 'utf8'))?.split('\n'));
    let lastRanHere: boolean | undefined;
    await this.#withStore(async store => {
      // Wait for the import before the checkout: an empty database would cause every local file to be moved aside.
      if (!(await isImported(this.#client!, globs))) throw new FilesDiverged();
      await unmarkOtherGlobs(this.#client!, globs);
      lastRanHere ??= store.previousWriter === address;
      this.#movedAside = await checkOutFiles({
        globs,
        store,
        lastRanHere,
        committedHashes,
        signal,
        asideDirectory: this.#asideDir,
      });
    });
    // Scan now, because `status` must show an oversized file as soon as the application runs.
    await this.scan(true);
    this.#keepScanning().catch(() => {});
  }

  /** Throws if the local files have diverged from the cluster's, so that the instance must be restarted. */
  throwIfDiverged(): void {
    if (this.#failure instanceof FilesDiverged) throw this.#failure;
  }

  /** Commits changes that the hook did not report. Never rejects: a failure is reported through `concerns`. */
  scan(isLast: boolean): Promise<void> {
    return (this.#lastScan = this.#lastScan.then(() => this.#scan(isLast)));
  }

  async #scan(isLast: boolean): Promise<void> {
    try {
      await this.uploader.scan(isLast);
      this.#failure = undefined;
      const hashes = (): string[] => [...this.#store!.entries.values()].flatMap(({ hash }) => hash ?? []);
      if (!this.#isHashFileCompact) this.#recordHashes(hashes(), 'w');
    } catch (error) {
      this.#failure = error;
    }
    this.#options.changed();
  }

  async #keepScanning(): Promise<never> {
    for (let pauseMs = SCAN_INTERVAL_MS, previousMs = 0; ;) {
      await sleep(pauseMs, undefined, { signal: this.#options.signal });
      const { active } = performance.eventLoopUtilization();
      await this.scan(false);
      // Measure event loop time, not elapsed time, so that waiting for a leader does not make scans less frequent.
      const busyMs = performance.eventLoopUtilization().active - active;
      // Throttle only a lasting cost, so that one large commit does not delay the next.
      pauseMs = Math.max(SCAN_INTERVAL_MS, SCAN_THROTTLE_FACTOR * Math.min(busyMs, previousMs));
      previousMs = busyMs;
    }
  }

  /** Records the hashes of committed contents, so that a later start can distinguish outdated files from modified ones. */
  #recordHashes(hashes: readonly string[], flag: 'a' | 'w'): void {
    if (flag === 'a' && hashes.length === 0) return;
    try {
      fs.mkdirSync(this.#options.directory, { recursive: true, mode: 0o700 });
      fs.writeFileSync(this.#committedHashFile, hashes.map(hash => `${hash}\n`).join(''), { flag, mode: 0o600 });
      this.#isHashFileCompact = flag === 'w';
    } catch {
      // Ignore the error. Without the record, an outdated file is only moved aside instead of deleted.
    }
  }

  #withStore<T>(work: (store: FileStore) => Promise<T>): Promise<T> {
    const done = this.#lastStoreTask.then(() => this.#withRetries(work));
    this.#lastStoreTask = done.catch(() => {});
    return done;
  }

  /** Runs `work`, retrying after transient errors. Without a leader, it retries until the supervisor gives up its lease. */
  async #withRetries<T>(work: (store: FileStore) => Promise<T>): Promise<T> {
    const { address, signal } = this.#options;
    for (; ; await sleep(RETRY_MS, undefined, { signal })) {
      this.throwIfDiverged();
      try {
        this.#client ??= await this.#options.connect();
        if (signal.aborted) await this.#client.close({ timeoutMs: 0 });
        if (this.#mustReopenStore) this.#store = await FileStore.open(this.#client, address, this.#store);
        this.#mustReopenStore = false;
        return await work(this.#store!);
      } catch (error) {
        if (error instanceof DqliteError) this.#mustReopenStore = true;
        if (error instanceof FilesDiverged) this.#failure = error;
        if (!maySucceedLater(error)) throw error;
      }
    }
  }
}
