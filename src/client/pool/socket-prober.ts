/**
 * Tells a slow statement from a half-open socket, by sending a request on a new channel. A machine that has rebooted then
 * resets the socket. A plain socket is not probed, because a queued request would hide a later INTERRUPT from the server.
 */

import type { Clock } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { WireConnection } from '../transport/connection.ts';

const PROBE_TIMEOUT_MS = 5000;
/** A firewall may drop the probes instead. TCP would retransmit them for 15 minutes, and send no keepalives meanwhile. */
const MAX_UNANSWERED_PROBES = 3;

export class SocketProber {
  readonly #clock: Clock;
  readonly #probing = new Set<WireConnection>();
  /** The probes that each socket has missed since it last received anything. */
  readonly #unanswered = new WeakMap<WireConnection, { readonly count: number; readonly receivedBytes: number }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Call this only when the server has just responded on another socket. Never rejects. */
  async probe(socket: WireConnection): Promise<void> {
    const channel = this.#probing.has(socket) ? undefined : socket.openChannel();
    if (channel === undefined) return;
    const { address, receivedBytes } = socket;
    this.#probing.add(socket);
    // Ignore errors: even a refusal shows that the socket works.
    await channel.callWithTimeout(this.#clock, PROBE_TIMEOUT_MS, { kind: 'leader' }).catch(() => {});
    channel.close();
    this.#probing.delete(socket);
    if (socket.receivedBytes !== receivedBytes) return;
    const earlier = this.#unanswered.get(socket);
    const count = earlier?.receivedBytes === receivedBytes ? earlier.count + 1 : 1;
    this.#unanswered.set(socket, { count, receivedBytes });
    if (count >= MAX_UNANSWERED_PROBES)
      socket.close(new DqliteError('CONNECTION', `${address} responds only on new connections`));
  }
}
