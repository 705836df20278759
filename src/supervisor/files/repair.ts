/** Lets a tool under `exec` change files while no instance runs: its machine takes the lease, and delays the next start. */

import net from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';

const POLL_MS = 50;
const LEASE_TIMEOUT_MS = 60_000;

export class RepairGate {
  /** For each tool, the time until which it may delay the start. Its signal aborts when it disconnects. */
  readonly #tools = new Map<AbortSignal, number>();
  /** The signal of the instance whose start is delayed. */
  #delayed: AbortSignal | undefined = undefined;

  get isWanted(): boolean {
    for (const [tool, endMs] of this.#tools) if (tool.aborted || performance.now() > endMs) this.#tools.delete(tool);
    return this.#tools.size > 0;
  }

  get isOpen(): boolean {
    return this.#delayed?.aborted === false;
  }

  /** Resolves when a start on this machine waits for the tool, for up to `holdMs`, or when the lease is not available. */
  async enter(tool: AbortSignal, holdMs: number, seekLease: () => boolean): Promise<void> {
    const endMs = performance.now() + LEASE_TIMEOUT_MS;
    this.#tools.set(tool, Infinity);
    while (!this.isOpen && !tool.aborted && performance.now() < endMs && seekLease()) await sleep(POLL_MS);
    if (this.isOpen) this.#tools.set(tool, performance.now() + holdMs);
    else this.#tools.delete(tool);
  }

  /** Must be called between the checkout and the start. Resolves when the tools have finished. */
  async delayStart(signal: AbortSignal): Promise<void> {
    this.#delayed = signal;
    while (this.isWanted) await sleep(POLL_MS, undefined, { signal });
    this.#delayed = undefined;
  }
}

/** Runs `work` on current files, and commits its changes. `settings` is DQLITE_REPLICATE_SERVICE. Rejects with DqliteError. */
export async function repairFiles<T>(settings: string, work: () => Promise<T>): Promise<T> {
  const { port, token } = JSON.parse(settings) as { port: number; token: string };
  const socket = net.connect({ host: '127.0.0.1', port }).on('error', () => {});
  const replies = createInterface({ input: socket })[Symbol.asyncIterator]();
  const request = async (step: 'repair' | 'repaired', failure: string): Promise<void> => {
    try {
      socket.write(`${JSON.stringify({ id: 0, step })}\n`);
      const reply = await replies.next();
      if (reply.done === true) throw new Error('the supervisor has closed the connection');
      const { error } = JSON.parse(reply.value) as { error?: { message: string } };
      if (error !== undefined) throw new Error(error.message);
    } catch (error) {
      throw new DqliteError('CONFIGURATION', `${failure}: ${messageOf(error)}`, {
        hint: 'check "dqlite-node status", and run the command again, on the active machine if there is one',
      });
    }
  };
  try {
    socket.write(token);
    await request('repair', 'cannot repair the files here');
    const result = await work();
    await request('repaired', "the command's changes may not be committed");
    return result;
  } finally {
    socket.destroy();
  }
}
