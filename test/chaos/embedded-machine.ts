/**
 * A machine whose `serve` also has clients of `node.connect` (`embedded-application.ts`). The test sends them one statement at a
 * time, so that the history stays in one process. As in an application, the node runs in a thread of its own.
 */

import type { ChildProcess } from 'node:child_process';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { EmbeddedClient, Statements } from '../simulation/embedded-worker.ts';
import type { Value } from '../simulation/simulated-client.ts';
import type { Patch } from '../support/builds/patched-build.ts';
import { within } from '../support/wait.ts';
import type { Call, Message } from './embedded-application.ts';
import { Machine, type MachineOptions } from './machine.ts';

/** Longer than a pause of the process and the client's timeout together. */
const ANSWER_MS = 120_000;

/** The machine's build must have this patch. */
export const ACCEPTS_CALLS: Patch = {
  file: 'cli/serve',
  find: 'await startNode(values, { ...options, isStandalone: true }, logger);',
  replace: `await startNode(values, { ...options, isStandalone: true, thread: true }, logger);
    if (process.send !== undefined) (await import('../../test/chaos/embedded-application.js')).acceptCalls(node);`,
};

const processEnded = (): DqliteError => new DqliteError('CLOSED', 'the process has ended', { committed: 'unknown' });

/** The calls to one process. */
class Channel {
  readonly #child: ChildProcess;
  readonly #pending = new Map<number, PromiseWithResolvers<unknown>>();
  #lastId = 0;

  constructor(child: ChildProcess, placed: (placement: string) => void) {
    this.#child = child;
    child.on('message', (message: Message) => {
      if ('placement' in message) return placed(message.placement);
      const { id, result, error } = message;
      const pending = this.#pending.get(id);
      this.#pending.delete(id);
      if (error === undefined) pending?.resolve(result);
      else pending?.reject(new DqliteError(error.code, error.message, error));
    });
    child.once('disconnect', () => this.#pending.forEach(({ reject }) => reject(processEnded())));
  }

  get nextId(): number {
    return this.#lastId + 1;
  }

  async call<Result>(call: Call): Promise<Result> {
    if (!this.#child.connected) throw processEnded();
    const pending = Promise.withResolvers<unknown>();
    this.#pending.set(++this.#lastId, pending);
    this.#child.send({ id: this.#lastId, call }, error => error && pending.reject(processEnded()));
    return (await within(pending.promise, `the ${call.kind} of an embedded client`, ANSWER_MS)) as Result;
  }
}

export class EmbeddedMachine extends Machine {
  protected override readonly hasChannel = true;
  readonly #placed: (placement: string) => void;
  #channel: Channel | undefined = undefined;

  /** `placed` learns where each transaction has run. */
  constructor(options: MachineOptions, placed: (placement: string) => void) {
    super(options);
    this.#placed = placed;
  }

  protected override started(child: ChildProcess): void {
    this.#channel = new Channel(child, this.#placed);
  }

  /** The client outlives restarts. The machine must have been started. */
  client(database: string): EmbeddedClient {
    return {
      query: (sql, values = []) => this.#channel!.call({ kind: 'read', database, sql, values }),
      transaction: async (work, mode) => {
        const channel = this.#channel!;
        const tx = channel.nextId;
        await channel.call({ kind: 'begin', database, mode });
        const statements: Statements = {
          query: (sql, values = []) => channel.call<Value[][]>({ kind: 'query', tx, sql, values }),
          exec: (sql, values = []) => channel.call<number>({ kind: 'exec', tx, sql, values }),
          execAndUndo: (sql, values) => channel.call<void>({ kind: 'execAndUndo', tx, sql, values }),
        };
        try {
          await work(statements);
        } catch (error) {
          await channel.call({ kind: 'end', tx, commits: false }).catch(() => {});
          throw error;
        }
        await channel.call({ kind: 'end', tx, commits: true });
      },
    };
  }
}
