/**
 * The replicated files of a machine under `dqlite-node run`: the first import, the copies, and the response to a write
 * that bypasses the cluster (design rules, "Proof of replication").
 */

import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import type { Concern } from '../../protocol/lease/index.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { maySucceedLater } from '../../base/lib/retryable.ts';
import { FileCatalog } from '../catalog.ts';
import { importFiles, signatureOfFiles, type ImportFilesOptions } from './first-start.ts';
import { changedOriginalsMessage } from './imported-originals.ts';
import { formatList } from '../replication-check.ts';
import { MachineTable, type MachineRow } from '../machines.ts';
import { ReplicatedFiles } from '../patterns.ts';
import { FileChanged } from './published-file.ts';
import { publishFiles, type FilePublisher } from './publisher.ts';

const RETRY_MS = 100;
/** How often a machine checks whether another machine has suspended the application. It also checks before each start. */
const POLL_MS = 1000;
const SHARED_DB_CHECK_MS = 10_000;
/** Attempts start at least this multiple of their duration apart, because comparing a changed file exports the whole database. */
const RETRY_THROTTLE_FACTOR = 20;
const MAX_BACKOFF_FACTOR = 128;

export interface SupervisedOptions extends Omit<ImportFilesOptions, 'signal' | 'onWait' | 'onLaterStart'> {
  readonly application: string;
  readonly maxAgeMs: number | undefined;
  /** Whether a machine is still a cluster member. Suspensions by removed machines are ignored. */
  isMember(address: string): boolean;
  /** Called when `concerns` may have changed. */
  changed(): void;
  /** Called each time the files have been imported and verified. */
  onReady(): void;
}

export class SupervisedFiles {
  /** Undefined until the files have been imported and verified, and again after an outside change to a file. */
  publisher: FilePublisher | undefined = undefined;
  awaitsFirstImport = true;
  readonly #options: SupervisedOptions;
  readonly #closeController = new AbortController();
  #machineTable: MachineTable | undefined = undefined;
  #isFirstStart = true;
  /** When the current attempt last stopped waiting for a leader or another machine. Its duration is measured from here. */
  #workStartMs = 0;
  #peers: readonly MachineRow[] = [];
  #waitReason = 'its database files to be imported or compared with the cluster';
  #externalChange: FileChanged | undefined = undefined;
  /** Whether the application may have written since the files were last checked. */
  #mayHaveWritten = false;
  /** Why this machine has suspended the application, or null. `#storedSuspendReason` is the value stored in the cluster. */
  #suspendReason: string | null = null;
  #storedSuspendReason: string | null = null;
  #lastSuspensionSync: Promise<unknown> = Promise.resolve();
  #sharedDbConcerns: Concern[] = [];
  #nextSharedDbCheckMs = 0;

  constructor(options: SupervisedOptions) {
    this.#options = options;
  }

  get concerns(): Concern[] {
    const obstacle = this.#blockingConcern;
    if (obstacle !== undefined) return [obstacle];
    const { foreign, backups } = this.publisher!.orphanFiles;
    const concernOf = (severity: Concern['severity'], files: readonly string[]): Concern[] => {
      const message = `${formatList(files)} matches --replicate, but is not replicated, because the application has not opened it with a supported driver. If it is a backup, declare it with --local`;
      return files.length === 0 ? [] : [{ severity, message }];
    };
    return [
      ...this.#originalConcerns,
      ...concernOf(this.#mayHaveWritten ? 'problem' : 'warning', foreign),
      ...concernOf('warning', backups),
      ...this.#sharedDbConcerns,
    ];
  }

  get #originalConcerns(): Concern[] {
    const files = this.publisher!.changedOriginals;
    return files.length === 0 ? [] : [{ severity: 'problem', message: changedOriginalsMessage(files) }];
  }

  get #blockingConcern(): Concern | undefined {
    const obstacle = (message: string): Concern => ({ severity: 'obstacle', message });
    if (this.#suspendReason !== null) return obstacle(`suspended on all machines: ${this.#suspendReason}`);
    if (this.#externalChange !== undefined) return obstacle(`withdrawn: ${this.#externalChange.message}`);
    const other = this.#peers.find(row => row.application === this.#options.application && row.suspension !== null);
    if (other !== undefined) return obstacle(`suspended by ${other.address}: ${other.suspension!.split('\n', 1)[0]}`);
    return this.publisher === undefined ? obstacle(`waiting for ${this.#waitReason}`) : undefined;
  }

  /** Runs until `close`. Rejects if the files cannot be imported at the first start. */
  async run(): Promise<void> {
    const { signal } = this.#closeController;
    try {
      const table = (this.#machineTable = await this.#withRetries(() =>
        MachineTable.open(this.#options, this.#options.application),
      ));
      const own = (await this.#withRetries(() => table.rows())).find(row => row.address === this.#options.node.address);
      this.#suspendReason = this.#storedSuspendReason = own?.suspension ?? null;
      await Promise.all([this.#keepPublishing(), this.#keepPolling()]);
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  async #withRetries<T>(work: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await work();
      } catch (error) {
        if (!maySucceedLater(error)) throw error;
        await this.#sleep(RETRY_MS);
      }
    }
  }

  #sleep(ms: number): Promise<void> {
    return sleep(ms, undefined, { signal: this.#closeController.signal });
  }

  async #keepPublishing(): Promise<never> {
    let failures = 0;
    let failedSignature = '';
    for (let nextMs = 0; ; await this.#sleep(POLL_MS)) {
      this.#workStartMs = performance.now();
      if (this.publisher !== undefined) continue;
      const isUnresolved =
        failures > 0 ? this.#filesSignature() === failedSignature : existsSync(this.#externalChange?.file ?? '');
      if (this.#workStartMs < nextMs && isUnresolved) continue;
      try {
        await this.#withRetries(() => this.#importAndPublish());
        failures = 0;
      } catch (error) {
        let pauseMs = RETRY_THROTTLE_FACTOR * (performance.now() - this.#workStartMs);
        if (error instanceof FileChanged) {
          this.#onFileChanged(error);
          failures = 0;
        } else {
          // Exit only during the first import. Later, the cluster may depend on this node's vote.
          const mayExit = this.awaitsFirstImport && this.#isFirstStart && !this.#options.mustKeepNode?.();
          if (mayExit || this.#closeController.signal.aborted) throw error;
          this.#waitReason = `the database files: ${messageOf(error)}`;
          // Back off until the files change, because each failed import can write a whole database to the log.
          failedSignature = this.#filesSignature();
          pauseMs = backoffDelayMs({ firstMs: pauseMs, maxMs: MAX_BACKOFF_FACTOR * pauseMs }, failures++);
        }
        nextMs = this.#workStartMs + pauseMs;
      }
      this.awaitsFirstImport = false;
      this.#options.changed();
    }
  }

  #filesSignature(): string {
    try {
      return signatureOfFiles(this.#options.files.nonEmptyFiles());
    } catch (error) {
      return messageOf(error);
    }
  }

  async #importAndPublish(): Promise<void> {
    const options = this.#options;
    const change = this.#externalChange;
    // Do not import a file that was written without the hook: that would resume the application that bypassed the hook.
    if (change !== undefined && existsSync(change.file)) {
      const dbFile = options.files.find(change.file);
      if (dbFile === undefined || !(await this.#withCatalog(catalog => catalog.exists(dbFile.database)))) return;
    }
    const onWait = (what: string): void => {
      this.#waitReason = what;
      this.#workStartMs = performance.now();
      options.changed();
    };
    const onLaterStart = (): void => {
      this.#isFirstStart = false;
      this.#workStartMs = performance.now();
    };
    await importFiles({ ...options, signal: this.#closeController.signal, onWait, onLaterStart });
    options.onReady();
    const publisher = await publishFiles({ ...options, onChanged: error => this.#onFileChanged(error) });
    if (this.#closeController.signal.aborted) return publisher.close();
    this.publisher = publisher;
    this.#externalChange = undefined;
    this.#suspendReason = null;
    // Clear the stored suspension now, or other machines would grant a lease that no machine can use.
    await this.#syncSuspensions().catch(() => {});
  }

  #onFileChanged(change: FileChanged): void {
    void this.publisher?.close().catch(() => {});
    this.publisher = undefined;
    this.#externalChange = change;
    if (this.#mayHaveWritten) this.#suspendReason = change.message;
    this.#options.changed();
  }

  async #keepPolling(): Promise<never> {
    for (; ; await this.#sleep(POLL_MS)) {
      // Ignore errors: without a leader, no machine can start the application anyway.
      await this.#syncSuspensions().catch(() => {});
      await this.#findSharedDatabases().catch(() => {});
      this.#options.changed();
    }
  }

  /** Stores this machine's suspension, and reads those of the others. */
  #syncSuspensions(): Promise<void> {
    const work = async (): Promise<void> => {
      const suspension = this.#suspendReason;
      if (suspension !== this.#storedSuspendReason) await this.#machineTable!.setSuspension(suspension);
      const { node } = this.#options;
      const rows = await this.#machineTable!.rows();
      this.#storedSuspendReason = rows.find(({ address }) => address === node.address)?.suspension ?? null;
      this.#peers = rows.filter(({ address }) => address !== node.address && this.#options.isMember(address));
    };
    const done = this.#lastSuspensionSync.then(work);
    this.#lastSuspensionSync = done.catch(() => {});
    return done;
  }

  async #findSharedDatabases(): Promise<void> {
    const others = this.#peers.filter(({ application }) => application !== this.#options.application);
    if (others.length === 0) this.#sharedDbConcerns = [];
    if (others.length === 0 || performance.now() < this.#nextSharedDbCheckMs) return;
    const startMs = performance.now();
    const replicated = await this.#withCatalog(catalog => catalog.listReplicated());
    if (replicated.length > 0)
      this.#nextSharedDbCheckMs =
        startMs + Math.max(SHARED_DB_CHECK_MS, RETRY_THROTTLE_FACTOR * (performance.now() - startMs));
    const messages = others.flatMap(({ application, paths }) => {
      const files = new ReplicatedFiles(paths.split(',').filter(Boolean));
      const shared = replicated.map(({ database }) => database).filter(database => files.fileOf(database));
      return shared.length === 0
        ? []
        : `the application "${application}" uses the database ${formatList(shared)} too. To keep their data apart, name the entries, as in --replicate blog=data/app.db`;
    });
    this.#sharedDbConcerns = [...new Set(messages)].map(message => ({ severity: 'warning', message }));
  }

  async #withCatalog<T>(work: (catalog: FileCatalog) => Promise<T>): Promise<T> {
    const catalog = await FileCatalog.open(this.#options);
    return work(catalog).finally(() => catalog.close());
  }

  /** Must be called before each start. Checks the files and the suspensions, and updates `concerns` before it resolves. */
  async beforeStart(): Promise<void> {
    await this.#withRetries(async () => Promise.all([this.publisher?.check(), this.#syncSuspensions()]));
    this.#options.changed();
  }

  /** Must be called before each start, so that the application finds its databases in their directories. */
  createStubs(): Promise<void> {
    return this.#withRetries(async () => this.publisher?.createStubs());
  }

  /** Must be called when the application's process starts. */
  onStarted(): void {
    this.#mayHaveWritten = true;
  }

  /** Must be called after the application exits and before its lease is released, so that a suspension is stored in time. */
  async onEnded(): Promise<void> {
    await this.publisher?.check();
    this.#mayHaveWritten = false;
    if (this.#suspendReason !== this.#storedSuspendReason) await this.#syncSuspensions();
  }

  async close(): Promise<void> {
    this.#closeController.abort();
    await this.publisher?.close();
    await this.#machineTable?.close();
  }
}
