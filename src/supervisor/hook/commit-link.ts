/** The hook's connection to the supervisor's file service. A worker thread owns the socket, so that callers can block on it. */

import net from 'node:net';
import { createInterface } from 'node:readline';
import { MessageChannel, receiveMessageOnPort, type MessagePort } from 'node:worker_threads';
import type * as ClientApi from '../../client/index.ts';
import type * as ClientInternal from '../../client/internal.ts';
import type * as Host from '../../base/host/index.ts';
import type * as SyncOptions from '../../drivers/sync/replicated/options.ts';
import type * as Catalog from '../catalog.ts';
import type { HookRequest, HookReply, ServiceSettings } from '../files/service.ts';
import { loadModule } from './file-manager.ts';

const WAIT_SLICE_MS = 1000;
/** How long the supervisor may be silent before the thread asks the cluster whether the instance has been replaced. */
const FENCE_CHECK_AFTER_MS = 2000;
const THREAD_START_TIMEOUT_MS = 60_000;

interface StartMessage extends Pick<ServiceSettings, 'port' | 'token'> {
  /** Carries messages and their replies. */
  readonly channel: MessagePort;
  /** A shared word: 0 until the thread has started, a new positive value after each reply, and -1 after the thread has exited. */
  readonly status: Int32Array;
}

type Request = Omit<HookRequest, 'id'>;

export class SupervisorLink {
  readonly #channel: MessagePort;
  readonly #status = new Int32Array(new SharedArrayBuffer(4));
  readonly #waiting = new Map<number, (reply: HookReply) => void>();
  #lastId = 0;

  constructor({ port, token }: ServiceSettings) {
    const { NodejsThreads } = loadModule('../../base/host/index.js') as typeof Host;
    const ended = (): void => {
      Atomics.store(this.#status, 0, -1);
      for (const id of this.#waiting.keys()) this.#onReply(threadExitedReply(id));
    };
    const thread = new NodejsThreads().start({ module: import.meta.url, hasSmallHeap: true }, { received() {}, ended });
    const { port1, port2 } = new MessageChannel();
    const start: StartMessage = { port, token, channel: port2, status: this.#status };
    thread.post(start, [port2]);
    this.#channel = port1.on('message', (reply: HookReply) => this.#onReply(reply));
    port1.unref();
  }

  /** Blocks until the supervisor has replied. */
  call(request: Request): HookReply {
    const id = this.#post(request);
    for (let waitedMs = 0; ;) {
      const seen = Atomics.load(this.#status, 0);
      const reply = receiveMessageOnPort(this.#channel)?.message as HookReply | undefined;
      if (reply?.id === id) return reply;
      if (reply !== undefined) this.#onReply(reply);
      else if (seen < 0 || (seen === 0 && waitedMs >= THREAD_START_TIMEOUT_MS)) return threadExitedReply(id);
      else if (Atomics.wait(this.#status, 0, seen, WAIT_SLICE_MS) === 'timed-out') waitedMs += WAIT_SLICE_MS;
    }
  }

  /** Like `call`, but asynchronous. Never rejects, and keeps the process alive until the supervisor replies. */
  send(request: Request): Promise<HookReply> {
    const id = this.#post(request);
    if (Atomics.load(this.#status, 0) < 0) return Promise.resolve(threadExitedReply(id));
    this.#channel.ref();
    return new Promise(resolve => this.#waiting.set(id, resolve));
  }

  #post(request: Request): number {
    this.#channel.postMessage({ ...request, id: ++this.#lastId });
    return this.#lastId;
  }

  #onReply(reply: HookReply): void {
    this.#waiting.get(reply.id)?.(reply);
    this.#waiting.delete(reply.id);
    if (this.#waiting.size === 0) this.#channel.unref();
  }
}

const threadExitedReply = (id: number): HookReply => ({
  id,
  error: { code: 'EIO', message: "dqlite-node's file thread has exited" },
});

/**
 * Queries the leader, so that fencing ends this process if its instance has been replaced. A process that is blocked on a
 * hung supervisor would otherwise never contact the leader. Never rejects.
 */
async function checkFence(): Promise<void> {
  try {
    const fencing = (loadModule('../../client/internal.js') as typeof ClientInternal).fencingOptions(process.env);
    if (fencing.epoch === undefined) return;
    const { withEnvironmentDefaults } = loadModule('../../drivers/sync/replicated/options.js') as typeof SyncOptions;
    const { address, join = [], secret, secretFile } = withEnvironmentDefaults({}, process.env);
    const { connect } = loadModule('../../client/index.js') as typeof ClientApi;
    const { CATALOG_DATABASE: database } = loadModule('../catalog.js') as typeof Catalog;
    const client = await connect({ servers: [...join, address], database, secret, secretFile, ...fencing });
    await client.query('SELECT 1').finally(() => client.close({ timeoutMs: 0 }));
  } catch {
    // Ignore the error: without a leader, no other instance can start either.
  }
}

function relayToSupervisor({ port, token, channel, status: signs }: StartMessage): void {
  const open = new Set<number>();
  const silence = setTimeout(() => {
    if (open.size > 0) void checkFence().then(() => silence.refresh());
  }, FENCE_CHECK_AFTER_MS);
  const reply = (response: HookReply): void => {
    open.delete(response.id);
    silence.refresh();
    channel.postMessage(response);
    Atomics.store(signs, 0, (signs[0]! % 2 ** 30) + 1);
    Atomics.notify(signs, 0);
  };
  let socket: net.Socket | undefined;
  const connect = (): net.Socket => {
    const opened = net.connect({ host: '127.0.0.1', port, noDelay: true });
    let reason = 'it has closed the connection';
    createInterface({ input: opened })
      .on('line', line => reply(JSON.parse(line) as HookReply))
      .on('error', (error: Error) => (reason = error.message));
    opened.on('close', () => {
      socket = undefined;
      for (const id of open) reply({ id, error: { code: 'EIO', message: `the supervisor is unreachable: ${reason}` } });
    });
    opened.write(token);
    return opened;
  };
  channel.on('message', (message: HookRequest) => {
    if (open.size === 0) silence.refresh();
    open.add(message.id);
    (socket ??= connect()).write(`${JSON.stringify(message)}\n`);
  });
}

export function main(): (message: unknown) => void {
  return message => {
    const start = message as StartMessage;
    Atomics.store(start.status, 0, 1);
    process.once('exit', () => Atomics.store(start.status, 0, -1));
    relayToSupervisor(start);
  };
}
