/** The files of `dqlite-node run --replicate`: the application's hook, the first import, and the copies at their paths. */

import { nodeHost, sleep, within, type Logger } from '../host/index.ts';
import { optional } from '../lib/environment.ts';
import { DqliteError, messageOf } from '../lib/errors.ts';
import type { Node } from '../node/index.ts';
import { fileAgeOf, hookOption, importFiles, publishFiles, ReplicatedFiles } from '../register/index.ts';
import type { FilePublisher, FilesOptions } from '../register/index.ts';
import type { RUN_OPTIONS } from './run-options.ts';
import { durationOption } from './units.ts';
import { UsageError, type Values } from './usage.ts';

const WEEK_SECONDS = 7 * 86_400;
/** A failover waits only this long for current copies. The hook updates a copy when the application inspects it. */
const REFRESH_MS = 200;
const RETRY_MS = 100;
const TRANSIENT: readonly unknown[] = ['CONNECTION', 'NO_LEADER', 'NOT_LEADER', 'LEADERSHIP_LOST', 'TIMEOUT'];

export class RunFiles {
  /** The variables that load the hook into the application. */
  readonly env: NodeJS.ProcessEnv;
  readonly #files: ReplicatedFiles;
  readonly #maxAgeMs: number | undefined;
  readonly #clock = nodeHost().clock;
  #publisher: FilePublisher | undefined = undefined;

  /** Returns undefined if no file is named. Throws UsageError. */
  static of(values: Values<typeof RUN_OPTIONS>): RunFiles | undefined {
    const { env } = process;
    const lists = values.replicate ?? [optional(env, 'DQLITE_REPLICATE') ?? []].flat();
    if (lists.length === 0) return undefined;
    const text = values['file-age-seconds'];
    const age = text === 'off' ? text : durationOption('file-age-seconds', text, [1, WEEK_SECONDS])?.toString();
    const patterns = lists.flatMap(list => list.split(',').map(pattern => pattern.trim())).filter(Boolean);
    if (patterns.length === 0) throw new UsageError('--replicate requires the path of a database file');
    try {
      return new RunFiles(new ReplicatedFiles(patterns), age ?? env['DQLITE_FILE_AGE']);
    } catch (error) {
      throw error instanceof TypeError ? new UsageError(error.message) : error;
    }
  }

  private constructor(files: ReplicatedFiles, age: string | undefined) {
    this.#files = files;
    this.env = {
      NODE_OPTIONS: `${process.env['NODE_OPTIONS'] ?? ''} ${hookOption()}`.trim(),
      DQLITE_REPLICATE: String(files),
      DQLITE_FILE_AGE: age,
    };
    this.#maxAgeMs = fileAgeOf(this.env);
  }

  /**
   * Imports existing files, and then keeps a copy of each database at its path. Returns early if `signal` aborts.
   * `onChanged` is called if another program writes to one of the files.
   */
  async open(
    node: Node,
    nodeOptions: FilesOptions['node'],
    { logger, signal, onChanged }: { logger: Logger; signal: AbortSignal; onChanged: (error: Error) => void },
  ): Promise<void> {
    const options: FilesOptions = {
      files: this.#files,
      node: nodeOptions,
      connect: database => node.connect(database),
      report: text => logger.warn({}, text),
    };
    while (this.#publisher === undefined && !signal.aborted) {
      try {
        await importFiles({ ...options, signal });
        this.#publisher = await publishFiles({ ...options, maxAgeMs: this.#maxAgeMs, onChanged });
      } catch (error) {
        const isTransient = error instanceof DqliteError && TRANSIENT.includes(error.code);
        if (!isTransient && !signal.aborted) throw error;
        await sleep(this.#clock, RETRY_MS, true);
      }
    }
  }

  /** Updates the copies before a start. The publisher reports errors itself, at its next check. */
  async refresh(): Promise<void> {
    await within(this.#clock, REFRESH_MS, this.#publisher!.refresh()).catch(() => {});
  }

  /** Updates the copies after the application has stopped, because operators then back them up. Never rejects. */
  async refreshAtExit(limitMs: number, logger: Logger): Promise<void> {
    const done = this.#publisher?.refreshAtExit().then(() => '', messageOf) ?? Promise.resolve('');
    const reason = (await within(this.#clock, limitMs, done)) ?? 'copying takes longer than --stop-timeout-seconds';
    if (reason !== '') logger.warn({ reason }, 'the database files on this machine may be missing the latest commits');
  }

  async close(): Promise<void> {
    await this.#publisher?.close();
  }
}
