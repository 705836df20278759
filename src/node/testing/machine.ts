/** A test node that can be killed and restarted. It runs in this thread and uses unnamed files, so a crashed test leaks nothing. */

import { AnonymousFiles } from '../../base/host/anonymous-files.ts';
import { PairedConnection } from '../../base/host/connection-pair.ts';
import { nodejsHost, stderrLogger, temporaryDirectory } from '../../base/host/index.ts';
import type { Connection, ConnectionHandlers, Host, Net, Thread } from '../../base/host/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { ConnectionSet, rejectConnection } from '../connection-set.ts';
import { LocalNode } from '../local-node.ts';
import type { NodeOptions } from '../options.ts';

type Accept = (connection: Connection) => ConnectionHandlers;
/** This latency gives an election timeout of 1.5 s, so that a failover fits within the default timeouts of test runners. */
const LATENCY_MS = 100;
const hangForever = (): Promise<never> => new Promise(() => {});

/** One run of a node, from its start until it is killed. */
class NodeRun {
  readonly connections: ConnectionSet = new ConnectionSet();
  readonly threads: Map<Thread, Promise<void>> = new Map();
  accept: Accept | undefined = undefined;
  isKilled = false;
}

export class TestMachine {
  readonly address: string;
  /** An error for each time that the node has stopped by itself. */
  readonly crashes: DqliteError[] = [];
  readonly #id: bigint;
  readonly #findMachine: (address: string) => TestMachine | undefined;
  readonly #files = new AnonymousFiles();
  #run: NodeRun | undefined = undefined;
  #killing: Promise<void> = Promise.resolve();

  /** `findMachine` returns the machine at an address, so that this node can connect to other members. */
  constructor(
    id: bigint,
    address: string,
    findMachine: (address: string) => TestMachine | undefined = () => undefined,
  ) {
    this.#id = id;
    this.address = address;
    this.#findMachine = findMachine;
  }

  get isRunning(): boolean {
    return this.#run?.accept !== undefined;
  }

  async start(options: Pick<NodeOptions, 'new'> = {}): Promise<void> {
    await this.#killing;
    if (this.#run !== undefined) return;
    const run = (this.#run = new NodeRun());
    const logger = stderrLogger('error', 'dqlite-node');
    const host = this.#hostOf(run);
    await LocalNode.start({
      ...options,
      id: this.#id,
      address: this.address,
      directory: '/data',
      host,
      logger,
      latencyMs: LATENCY_MS,
      onFailure: error => this.#onFailure(run, error),
    });
  }

  #onFailure(run: NodeRun, cause: unknown): void {
    if (run.isKilled) return;
    this.crashes.push(new DqliteError('CLOSED', `a test node crashed: ${messageOf(cause)}`, { cause }));
    void this.kill();
  }

  /** Serves a connection, or closes it if the node is down. */
  accept(connection: Connection): ConnectionHandlers {
    const run = this.#run;
    if (run?.accept !== undefined) return run.connections.track(connection, run.accept(connection));
    return rejectConnection(connection);
  }

  /** Opens an in-memory connection to `machine`, and returns the caller's end. Throws DqliteError CONNECTION. */
  static dial(machine: TestMachine | undefined, address: string): PairedConnection {
    if (machine?.isRunning !== true)
      throw new DqliteError('CONNECTION', `cannot connect to ${address}: the node is not running`);
    const [ours, theirs] = PairedConnection.pair(address, 'member');
    theirs.start(machine.accept(theirs));
    return ours;
  }

  /** Stops the node as a crash would: it sends and writes nothing more. Its files stay. */
  kill(): Promise<void> {
    const run = this.#run;
    if (run === undefined) return this.#killing;
    this.#run = undefined;
    run.isKilled = true;
    run.connections.destroy();
    for (const thread of run.threads.keys()) thread.stop();
    // Close the files only after the threads have exited, because they use the descriptors until then.
    return (this.#killing = Promise.all(run.threads.values()).then(() => this.#files.closeAll()));
  }

  async destroy(): Promise<void> {
    await this.kill();
    this.#files.removeAll();
  }

  /** Returns a host whose timers and I/O stop when the node is killed, so the node never runs again and is garbage-collected. */
  #hostOf(run: NodeRun): Host {
    const host = nodejsHost();
    const { clock, threads, temporaryFile } = host;
    const unlessKilled = (callback: () => void) => (): void => void (run.isKilled || callback());
    return {
      ...host,
      clock: {
        ...clock,
        setTimer: (delayMs, callback) => clock.setTimer(delayMs, unlessKilled(callback)),
        defer: callback => clock.defer(unlessKilled(callback)),
      },
      files: withHangAfterKill(this.#files, run),
      temporaryFile: temporaryFile && (() => temporaryFile(temporaryDirectory())),
      net: this.#netOf(run),
      accepts: async address => this.#findMachine(address)?.isRunning === true,
      serversAt: () => undefined,
      threads: {
        start: (program, handlers) => {
          let ended!: () => void;
          const thread = threads.start(program, {
            received: message => void (run.isKilled || handlers.received(message)),
            ended: error => {
              run.threads.delete(thread);
              ended();
              if (!run.isKilled) handlers.ended(error);
            },
          });
          run.threads.set(thread, new Promise(resolve => (ended = resolve)));
          if (run.isKilled) thread.stop();
          return thread;
        },
      },
    };
  }

  #netOf(run: NodeRun): Net {
    return {
      listen: async (address, accept) => {
        run.accept = accept;
        return { address, close: async () => void (run.accept = undefined) };
      },
      connect: async address => {
        if (run.isKilled) return hangForever();
        const ours = TestMachine.dial(this.#findMachine(address), address);
        return handlers => {
          if (run.isKilled) ours.destroy();
          return ours.start(run.connections.track(ours, handlers));
        };
      },
      flush() {},
    };
  }
}

/** Wraps a file system or an open file, so that its asynchronous methods hang once the node has been killed. */
function withHangAfterKill<T extends object>(files: T, run: NodeRun): T {
  return new Proxy(files, {
    get(target, name) {
      const member: unknown = Reflect.get(target, name);
      if (typeof member !== 'function') return member;
      return (...values: unknown[]): unknown => {
        if (run.isKilled && name !== 'join' && name !== 'blocking') return hangForever();
        const result: unknown = Reflect.apply(member, target, values);
        return name === 'open' ? (result as Promise<object>).then(file => withHangAfterKill(file, run)) : result;
      };
    },
  });
}
