/**
 * `--replicate-files` in the supervisor (design rules, "Replicated files"). The hook reports each change here, as lines
 * of JSON over a loopback connection, and waits for the reply.
 */

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import net from 'node:net';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../client/index.ts';
import type { Concern } from '../../lease/index.ts';
import { messageOf } from '../../lib/errors.ts';
import { isTransient } from '../first-start.ts';
import { flawOf, hashOf, list } from './disk.ts';
import { importStep, type ImportOptions } from './first-import.ts';
import type { FileGlobs, GlobSettings } from './globs.ts';
import { FileSession, flawConcerns } from './session.ts';
import { databaseOf } from './store.ts';
import type { Change, Hold } from './uploader.ts';

const POLL_MS = 1000;
const IMPORT_POLL_MS = 200;
/** The pause between polls is at least this many times their duration. */
const REST_FACTOR = 3;
/** A standby looks for files that cannot be replicated at every Nth poll. */
const STANDBY_POLLS = 5;
const TOKEN_MS = 10_000;

/** The value of DQLITE_REPLICATE_SERVICE. A connection begins with the token. */
export interface ServiceSettings extends GlobSettings {
  readonly port: number;
  readonly token: string;
}

/** `begin` announces a change. `commit` completes one, and `begun` is the id of its `begin`. */
export interface Message extends Change {
  readonly id: number;
  readonly step: 'begin' | 'commit';
  readonly begun?: number | undefined;
}

export interface Reply {
  readonly id: number;
  readonly error?: { readonly code: string; readonly message: string };
}

export interface ServiceOptions extends ImportOptions {
  readonly application: string;
  readonly node: ImportOptions['node'] & { readonly directory: string };
  connect(database: string, epoch?: string): Promise<Client>;
  /** Prints progress. */
  report(text: string): void;
  /** Called when the concerns may have changed. */
  changed(concerns: readonly Concern[]): void;
}

export class FileService {
  /** Whether the first import is still to come. */
  isWaiting = true;
  readonly #globs: FileGlobs;
  readonly #token = randomBytes(16).toString('hex');
  readonly #server = net.createServer({ noDelay: true }, socket => this.#authenticate(socket));
  readonly #closing = new AbortController();
  #options: ServiceOptions | undefined = undefined;
  #waitsFor: string | undefined = 'the import of the files';
  /** Defined while the application runs on this machine. */
  #session: FileSession | undefined = undefined;

  /** A file that cannot be replicated may exist only on a standby, and the application then runs without it. */
  #standbyConcerns: readonly Concern[] = [];

  constructor(globs: FileGlobs) {
    this.#globs = globs;
  }

  /** Machines that replicate the same files have the same digest. */
  get digest(): string {
    return hashOf(JSON.stringify([this.#globs.entries, this.#globs.exceptions])).slice(0, 16);
  }

  #changed(): void {
    const waiting: Concern = { severity: 'obstacle', message: `waiting for ${this.#waitsFor}` };
    this.#options!.changed(
      this.#waitsFor === undefined ? (this.#session?.concerns ?? this.#standbyConcerns) : [waiting],
    );
  }

  /** Resolves with the value for DQLITE_REPLICATE_SERVICE. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1').unref(), 'listening');
    const { port } = this.#server.address() as net.AddressInfo;
    const settings: ServiceSettings = { ...this.#globs.settings, port, token: this.#token };
    return JSON.stringify(settings);
  }

  /** Runs the first import, and again if the database is deleted. Resolves after `close`. */
  async run(options: ServiceOptions): Promise<void> {
    this.#options = options;
    this.#changed();
    const { signal } = this.#closing;
    let client: Client | undefined;
    for (let reported = this.#waitsFor, steps = 0; !signal.aborted; steps++) {
      const { active } = performance.eventLoopUtilization();
      try {
        client ??= await options.connect(databaseOf(options.application));
        const waitsFor = await importStep(client, this.#globs, options);
        if (this.#session === undefined && (this.#waitsFor !== waitsFor || steps % STANDBY_POLLS === 0)) {
          const local = [...(await list(this.#globs)).values()];
          this.#standbyConcerns = flawConcerns(new Map(local.map(({ file, stats }) => [file, flawOf(stats)])));
        }
        this.#waitsFor = waitsFor;
      } catch (error) {
        // The session reports its own errors.
        if (this.#waitsFor !== undefined && !isTransient(error))
          this.#waitsFor = `the import of the files: ${messageOf(error)}`;
      }
      if (this.#waitsFor === undefined) this.isWaiting = false;
      else if (this.#waitsFor !== reported && steps * IMPORT_POLL_MS > POLL_MS && !signal.aborted)
        options.report(`dqlite-node is waiting for ${(reported = this.#waitsFor)}`);
      this.#changed();
      const restMs = REST_FACTOR * (performance.eventLoopUtilization().active - active);
      const pauseMs = Math.max(this.#waitsFor === undefined ? POLL_MS : IMPORT_POLL_MS, restMs);
      await sleep(pauseMs, undefined, { signal }).catch(() => {});
    }
    await client?.close({ timeoutMs: 0 });
  }

  /** Puts the files in place for an instance. Their changes are committed under its epoch until `signal` aborts. */
  async begin(epoch: string, signal: AbortSignal): Promise<FileSession> {
    const options = this.#options!;
    const session = new FileSession({
      ...{ globs: this.#globs, signal, address: options.node.address },
      directory: path.join(options.node.directory, 'files'),
      connect: () => options.connect(databaseOf(options.application), epoch),
      changed: () => this.#changed(),
    });
    await session.open();
    signal.throwIfAborted();
    this.#session = session;
    signal.addEventListener('abort', () => {
      this.#session = undefined;
      this.#standbyConcerns = flawConcerns(session.uploader.flaws);
      this.#changed();
    });
    this.#changed();
    return session;
  }

  close(): void {
    this.#closing.abort();
    this.#server.close();
  }

  #authenticate(socket: net.Socket): void {
    socket.unref().on('error', () => {});
    socket.setTimeout(TOKEN_MS, () => socket.destroy());
    const readToken = (): void => {
      const token = socket.read(this.#token.length) as Buffer | null;
      if (token === null) return;
      socket.off('readable', readToken).setTimeout(0);
      // The time of the comparison must not reveal the token.
      if (hashOf(token) === hashOf(this.#token)) this.#serve(socket);
      else socket.destroy();
    };
    socket.on('readable', readToken);
  }

  #serve(socket: net.Socket): void {
    const holds = new Map<number, { readonly session: FileSession; readonly hold: Hold }>();
    const answer = async ({ id, step, begun = 0, paths, kind }: Message): Promise<Reply> => {
      const held = holds.get(begun);
      holds.delete(begun);
      held?.session.uploader.release(held.hold);
      const session = this.#session;
      // The start of an instance may have replaced what the change has written.
      if (session === undefined || (held !== undefined && held.session !== session))
        return { id, error: { code: 'EROFS', message: 'the application is not running on this machine' } };
      try {
        if (step === 'begin') holds.set(id, { session, hold: session.uploader.hold({ paths, kind }) });
        else await session.uploader.commit({ paths, kind }, held?.hold);
        return { id };
      } catch (error) {
        return { id, error: { code: 'EIO', message: messageOf(error) } };
      } finally {
        if (step === 'commit') this.#changed();
      }
    };
    const respond = async (line: string): Promise<void> =>
      void socket.write(`${JSON.stringify(await answer(JSON.parse(line) as Message))}\n`);
    createInterface({ input: socket })
      .on('line', line => void respond(line).catch(() => socket.destroy()))
      .on('error', () => {});
    socket.on('close', () => {
      for (const { session, hold } of holds.values()) session.uploader.abandon(hold);
    });
  }
}
