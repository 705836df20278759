/** One node on a simulated machine, as its clients and its operator see it: starts, stops and log records. */

import { Node } from '../../src/node/index.ts';
import { DqliteError, messageOf } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { simulatedHost, type SimulatedFiles, type SimulatedHost } from '../../src/base/simulation/index.ts';
import { Violation } from './history.ts';
import type { PageThresholds } from './paging.ts';
import { SimulatedClient } from './simulated-client.ts';
import { SHORT_TIMEOUTS, World } from './world.ts';

// `Node.start` loads this when it is needed. A simulation cannot wait for that.
await import('../../src/node/local-node.ts');

export const ADDRESS = 'n1.example:9001';
export const DIRECTORY = '/data';

export interface WorldOptions {
  readonly seed: number;
  readonly snapshotThreshold?: number;
  readonly snapshotTrailing?: number;
  /** Plants a bug in the file system of every new process, to check that it is detected. */
  readonly sabotage?: ((files: SimulatedFiles) => void) | undefined;
  readonly fileLatencyMs?: (random: SeededRandom) => number;
  /** Transactions with more page bytes than this are split into parts (default: the node's default). */
  readonly divideBytes?: number;
  readonly thresholds?: PageThresholds | undefined;
}

/** A node that waited for space would try again within this time. */
const CLOSED_MS = 1100;
/** A node must stop if it cannot sync its page file, or cannot read pages that it has to replicate or apply. */
const FATAL_FAULT = /the page file could not be synced|pages: input\/output error \(simulated\)|has a wrong checksum/;

export class NodeWorld extends World {
  host: SimulatedHost;
  node: Node | undefined = undefined;
  /** The disk failed in an operation that the node must not retry. The next start closes the open segments. */
  #mayLeaveOpen = false;
  /** Whether the running node has stopped because of a fault in its page file. */
  hasStopped = false;
  /** All other errors that stopped a node. */
  readonly failures: unknown[] = [];
  readonly #options: WorldOptions;

  constructor(options: WorldOptions, trace: (line: string) => void = () => {}) {
    const { seed, fileLatencyMs } = options;
    super(seed, trace);
    this.#options = options;
    const { scheduler, network } = this;
    const common = { seed, scheduler, network };
    this.host = simulatedHost({ ...common, machine: 'n1', ...(fileLatencyMs === undefined ? {} : { fileLatencyMs }) });
    options.sabotage?.(this.host.files);
  }

  /** Starts a node on the current host. Rejects with DqliteError. */
  async start(): Promise<Node> {
    this.#mayLeaveOpen = this.hasStopped = false;
    const {
      seed: _seed,
      sabotage: _sabotage,
      fileLatencyMs: _latency,
      divideBytes,
      thresholds,
      ...options
    } = this.#options;
    const starting = Node.start({
      ...options,
      id: 1n,
      address: ADDRESS,
      directory: DIRECTORY,
      insecure: true,
      host: this.host,
      logger: this.logger('node', fields => {
        if ('triedAgain' in fields && fields.triedAgain === false) this.#mayLeaveOpen = true;
      }),
      engine: { ...SHORT_TIMEOUTS, ...thresholds, divideBytes },
      onFailure: error => {
        if (FATAL_FAULT.test(messageOf(error))) this.hasStopped = true;
        else this.failures.push(error);
      },
    });
    this.node = await this.answered(starting, 'the start of the node');
    return this.node;
  }

  /** Starts a node. If its disk fails during startup, repairs the disk and starts the node again. */
  async startHealing(): Promise<Node> {
    try {
      return await this.start();
    } catch (error) {
      this.trace(`start failed: ${String(error)}`);
      if (!(error instanceof DqliteError) || error.code !== 'IO') throw error;
      this.host.files.heal();
      return this.start();
    }
  }

  /** Ignores the errors that clients get from a node that has stopped because of its page file. */
  async unlessStopped(work: Promise<void>): Promise<void> {
    try {
      await work;
    } catch (error) {
      if (!this.hasStopped || !(error instanceof DqliteError)) throw error;
    }
  }

  /** Kills the process, or cuts the machine's power. A new process can start immediately. */
  end(how: 'kill' | 'crash'): void {
    this.node = undefined;
    this.host = how === 'kill' ? this.host.kill() : this.host.crash().restart();
    this.#options.sabotage?.(this.host.files);
  }

  override connect(database: string): Promise<SimulatedClient> {
    return this.answered(SimulatedClient.open(this.clientHost.net, ADDRESS, database), 'OPEN');
  }

  /**
   * Shuts down cleanly, after which the directory has no open segments and is not touched. With `isBroken`, the disk has
   * failed, but the node must still stop.
   */
  async close(isBroken = false): Promise<void> {
    const broken = isBroken || this.hasStopped;
    const closing = this.answered(this.node!.close(), 'the clean end of the node');
    await (broken ? closing.catch(isDiskError) : closing);
    this.node = undefined;
    const { files } = this.host;
    const { operationCount } = files;
    if (broken) await this.sleep(CLOSED_MS);
    if (files.operationCount !== operationCount) throw new Violation(`a closed node did: ${files.lastOperation}`);
    const names = await files.list(DIRECTORY);
    const left = names.filter(name => name.startsWith('tmp-') || (name.startsWith('open-') && !this.#mayLeaveOpen));
    if (left.length > 0 && !broken) throw new Violation(`left by a clean end: ${left.join(', ')}`);
    this.end('kill');
  }
}

function isDiskError(error: unknown): void {
  const cause = error instanceof DqliteError ? error.cause : error;
  if (!(cause instanceof Error) || cause.name !== 'FileError') throw error;
}
