/**
 * The supervisor's service for `--replicate-files` (design rules, "Replicated files"). The hook sends it each file change as
 * a line of JSON over a loopback connection, and waits for the reply.
 */

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import net from 'node:net';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client, Cluster } from '../../client/index.ts';
import type { Concern } from '../../protocol/lease/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { maySucceedLater } from '../../base/lib/retryable.ts';
import type { GlobHistory } from './glob-history.ts';
import { hashOf } from './disk.ts';
import { advanceImport, unmarkOtherGlobs, type FileImportOptions } from './first-import.ts';
import type { FileGlobs, GlobSettings } from './globs.ts';
import { RepairGate } from './repair.ts';
import { FileSession, reportsUnreplicatedFiles, skippedFileConcerns } from './session.ts';
import { findOversizedResult, oversizedError, type PlannedWrite } from './size-limit.ts';
import { checkStandbyFiles, findStalePath, type ReadKind } from './staleness.ts';
import { filesDatabaseOf } from './store.ts';
import type { FileChange, PendingChange } from './uploader.ts';

/** How often a standby checks whether an import is due, and looks for files that cannot be replicated. */
const STANDBY_POLL_MS = 5000;
const IMPORT_POLL_MS = 200;
/** A wait is reported to the user only after it has lasted this long. */
const REPORT_WAIT_AFTER_MS = 1000;
/** The pause between polls is at least this multiple of the time that a poll keeps the event loop busy. */
const POLL_THROTTLE_FACTOR = 3;
const RETRY_MS = 50;
const AUTH_TIMEOUT_MS = 10_000;
/** How long a tool without `--repair` can delay a start. It may be a long-running job that only coincides with a failover. */
const TOOL_HOLD_MS = 10_000;
const NOT_ACTIVE = { code: 'EROFS', message: 'the application is not running on this machine' };
const REPAIRING: Concern = { severity: 'problem', message: 'the start is waiting for a command of "dqlite-node exec"' };

/** The value of DQLITE_REPLICATE_SERVICE. The hook must send `token` first on each connection. */
export interface ServiceSettings extends GlobSettings {
  readonly port: number;
  readonly token: string;
}

/** A request from the hook. `begin` announces a change, and `commit` completes it. `begun` is the id of the `begin` message. */
export interface HookRequest extends FileChange {
  readonly id: number;
  /** A `ReadKind` step changes nothing. It asks whether the local path is up to date. `exec --repair` sends the last two. */
  readonly step: 'begin' | 'commit' | ReadKind | 'repair' | 'repaired';
  /** Set if the sender is not part of an instance. */
  readonly isTool?: boolean;
  readonly begun?: number | undefined;
  /** Set in `begin` if the size of the result is known in advance. */
  readonly write?: PlannedWrite | undefined;
}

export interface HookReply {
  readonly id: number;
  readonly error?: { readonly code: string; readonly message: string };
}

export interface ServiceOptions extends FileImportOptions {
  readonly application: string;
  readonly node: FileImportOptions['node'] & { readonly directory: string };
  readonly record: GlobHistory;
  readonly connect: (database: string, epoch?: string) => Promise<Client>;
  /** See `Supervisor.seekLease`. */
  readonly seekLease: () => boolean;
  report(text: string): void;
  /** Called with the current problems and warnings for `status` whenever they may have changed. */
  changed(concerns: readonly Concern[]): void;
}

export class FileService {
  awaitsFirstImport = true;
  readonly repairs: RepairGate = new RepairGate();
  readonly #globs: FileGlobs;
  readonly #token = randomBytes(16).toString('hex');
  readonly #server = net.createServer({ noDelay: true }, socket => this.#authenticate(socket));
  readonly #closeController = new AbortController();
  #options: ServiceOptions | undefined = undefined;
  #client: Client | undefined = undefined;
  #waitReason: string | undefined = 'the import of the files';
  /** Defined while the application runs on this machine. */
  #session: FileSession | undefined = undefined;
  #wakeImportLoop: () => void = () => {};

  /** Problems found while this machine is a standby. A file that cannot be replicated may exist only here. */
  #standbyConcerns: readonly Concern[] = [];

  constructor(globs: FileGlobs) {
    this.#globs = globs;
  }

  /** A hash of the globs and exceptions. Machines that replicate the same files have the same digest. */
  get digest(): string {
    return hashOf(JSON.stringify([this.#globs.entries, this.#globs.exceptions])).slice(0, 16);
  }

  #reportConcerns(): void {
    const waiting: Concern = { severity: 'obstacle', message: `waiting for ${this.#waitReason}` };
    const concerns = this.#waitReason === undefined ? (this.#session?.concerns ?? this.#standbyConcerns) : [waiting];
    this.#options!.changed(this.repairs.isOpen ? [REPAIRING, ...concerns] : concerns);
  }

  /** Starts listening on a loopback port, and resolves with the value for DQLITE_REPLICATE_SERVICE. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1').unref(), 'listening');
    const { port } = this.#server.address() as net.AddressInfo;
    const settings: ServiceSettings = { ...this.#globs.settings, port, token: this.#token };
    return JSON.stringify(settings);
  }

  /** Takes part in imports until `close`. Polling pauses while the application runs here, because its session watches the database. */
  async run(options: ServiceOptions): Promise<void> {
    this.#options = options;
    this.#reportConcerns();
    const { record } = options;
    const [database, globs] = [filesDatabaseOf(options.application), this.#globs];
    const { signal } = this.#closeController;
    const reportMs = performance.now() + REPORT_WAIT_AFTER_MS;
    let wasWaiting = true;
    for (let reported = this.#waitReason; !signal.aborted;) {
      const { active } = performance.eventLoopUtilization();
      const woken = new Promise<void>(resolve => (this.#wakeImportLoop = resolve));
      try {
        const client = (this.#client ??= await options.connect(database));
        const waitsFor = await advanceImport({ database, client, globs, record, wasWaiting }, options);
        wasWaiting = waitsFor !== undefined;
        if (waitsFor === undefined) this.#standbyConcerns = await checkStandbyFiles(client, globs);
        this.#waitReason = waitsFor;
      } catch (error) {
        wasWaiting = true;
        // Report the error only during an import. At other times, the session reports its own errors.
        if (this.#waitReason !== undefined && !maySucceedLater(error))
          this.#waitReason = `the import of the files: ${messageOf(error)}`;
      }
      if (this.#waitReason === undefined) this.awaitsFirstImport = false;
      else if (this.#waitReason !== reported && performance.now() > reportMs && !signal.aborted)
        options.report(`dqlite-node is waiting for ${(reported = this.#waitReason)}`);
      this.#reportConcerns();
      const restMs = POLL_THROTTLE_FACTOR * (performance.eventLoopUtilization().active - active);
      const pauseMs = Math.max(this.#waitReason === undefined ? STANDBY_POLL_MS : IMPORT_POLL_MS, restMs);
      const timer = setInterval(() => this.#session === undefined && this.#wakeImportLoop(), pauseMs);
      await woken;
      clearInterval(timer);
    }
    await this.#client?.close({ timeoutMs: 0 });
  }

  /** Checks out the files for a new instance, and commits their changes under its epoch until `signal` aborts. */
  async beginSession(epoch: string, signal: AbortSignal): Promise<FileSession> {
    const options = this.#options!;
    const session = new FileSession({
      ...{ globs: this.#globs, signal, address: options.node.address },
      directory: path.join(options.node.directory, 'files'),
      connect: () => options.connect(filesDatabaseOf(options.application), epoch),
      changed: () => this.#reportConcerns(),
    });
    // Wake the import loop when the instance ends: a missing import may have made it fail.
    signal.addEventListener('abort', () => this.#wakeImportLoop());
    await session.open();
    await options.record.recordBaselines(this.#globs);
    signal.throwIfAborted();
    this.#session = session;
    signal.addEventListener('abort', () => {
      this.#session = undefined;
      this.#standbyConcerns = skippedFileConcerns(session.uploader.skippedPaths);
      this.#reportConcerns();
    });
    await this.repairs.delayStart(signal);
    this.#reportConcerns();
    return session;
  }

  close(): void {
    this.#closeController.abort();
    this.#server.close();
    this.#wakeImportLoop();
  }

  #authenticate(socket: net.Socket): void {
    socket.unref().on('error', () => {});
    socket.setTimeout(AUTH_TIMEOUT_MS, () => socket.destroy());
    const readToken = (): void => {
      const token = socket.read(this.#token.length) as Buffer | null;
      if (token === null) return;
      socket.off('readable', readToken).setTimeout(0);
      // Compare hashes, so that the timing of the comparison does not reveal the token.
      if (hashOf(token) === hashOf(this.#token)) this.#serve(socket);
      else socket.destroy();
    };
    socket.on('readable', readToken);
  }

  async #checkRead(file: string, kind: ReadKind): Promise<Omit<HookReply, 'id'>> {
    if (this.#session !== undefined) return {};
    try {
      if (this.#client === undefined) throw new Error('the supervisor is not connected to the cluster yet');
      const stale = await findStalePath(this.#client, this.#globs, file, kind);
      const message = `${stale === file ? 'it' : stale} is out of date on this standby. Run the command on the active machine, or with --repair if there is none`;
      return stale === undefined ? {} : { error: { code: 'ESTALE', message } };
    } catch (error) {
      return { error: { code: 'EIO', message: messageOf(error) } };
    }
  }

  async #commitRepair(session: FileSession | undefined): Promise<Omit<HookReply, 'id'>> {
    if (session === undefined || session !== this.#session) return { error: NOT_ACTIVE };
    await session.scan(true);
    const concern = session.concerns.find(reportsUnreplicatedFiles);
    return concern === undefined ? {} : { error: { code: 'EIO', message: concern.message } };
  }

  #serve(socket: net.Socket): void {
    const holds = new Map<number, { readonly session: FileSession; readonly hold: PendingChange }>();
    const closed = new AbortController();
    const enterRepair = (holdMs: number): Promise<void> =>
      this.repairs.enter(closed.signal, holdMs, () => this.#options?.seekLease() === true);
    let repairSession: FileSession | undefined;
    const answer = async ({ id, step, begun = 0, paths, kind, isTool, write }: HookRequest): Promise<HookReply> => {
      if (step === 'repair') {
        await enterRepair(Infinity);
        repairSession = this.#session;
        return repairSession === undefined ? { id, error: NOT_ACTIVE } : { id };
      }
      if (step === 'repaired') return { id, ...(await this.#commitRepair(repairSession)) };
      if (step === 'begin' && isTool === true && this.#session === undefined) {
        await enterRepair(TOOL_HOLD_MS);
        closed.signal.throwIfAborted();
      }
      if (step !== 'begin' && step !== 'commit') return { id, ...(await this.#checkRead(paths[0]!, step)) };
      if (write !== undefined && this.#session !== undefined) {
        // If a path cannot be read, the call itself or its commit reports that.
        const oversized = await findOversizedResult(this.#globs, write).catch(() => undefined);
        if (oversized !== undefined) return { id, error: oversizedError(oversized) };
        closed.signal.throwIfAborted();
      }
      const held = holds.get(begun);
      holds.delete(begun);
      held?.session.uploader.release(held.hold);
      const session = this.#session;
      // Also reject a change that began under an earlier instance, because the restart may have overwritten its file.
      if (session === undefined || (held !== undefined && held.session !== session)) return { id, error: NOT_ACTIVE };
      try {
        if (step === 'begin') holds.set(id, { session, hold: session.uploader.beginChange({ paths, kind }) });
        else await session.uploader.commit({ paths, kind }, held?.hold);
        const oversized = paths.find(file => step === 'commit' && session.uploader.skippedPaths.get(file) === 'size');
        return oversized === undefined ? { id } : { id, error: oversizedError(oversized) };
      } catch (error) {
        return { id, error: { code: 'EIO', message: messageOf(error) } };
      } finally {
        if (step === 'commit') this.#reportConcerns();
      }
    };
    const respond = async (line: string): Promise<void> =>
      void socket.write(`${JSON.stringify(await answer(JSON.parse(line) as HookRequest))}\n`);
    createInterface({ input: socket })
      .on('line', line => void respond(line).catch(() => socket.destroy()))
      .on('error', () => {});
    socket.on('close', () => {
      closed.abort();
      for (const { session, hold } of holds.values()) session.uploader.abandonChange(hold);
    });
  }
}

export interface InvalidateImportOptions extends Pick<ServiceOptions, 'application' | 'record' | 'connect'> {
  readonly cluster: Cluster;
}

/**
 * Makes the next start with `--replicate-files` run an import. Must be called before each start without that option, because
 * such an instance can change the local copies of the cluster's files.
 */
export async function invalidateFileImport(
  { application, record, connect, cluster }: InvalidateImportOptions,
  epoch: string | undefined,
  signal: AbortSignal,
): Promise<void> {
  const database = filesDatabaseOf(application);
  for (; ; await sleep(RETRY_MS, undefined, { signal })) {
    try {
      if (!(await cluster.databases()).some(({ name }) => name === database)) break;
      const client = await connect(database, epoch);
      await unmarkOtherGlobs(client, undefined).finally(() => client.close({ timeoutMs: 0 }));
      break;
    } catch (error) {
      // A C dqlite leader cannot list its databases, and does not support `--replicate-files`, so there are no globs to unmark.
      if (error instanceof DqliteError && error.code === 'UNSUPPORTED') break;
      if (!maySucceedLater(error)) throw error;
    }
  }
  await record.recordBaselines(undefined);
}
