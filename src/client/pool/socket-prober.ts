/**
 * Tells a slow statement from a half-open socket, by sending a request on a new channel. A machine that has rebooted then
 * resets the socket. A plain socket is not probed, because a queued request would hide a later INTERRUPT from the server.
 */

import type { Clock } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { WireConnection } from '../transport/connection.ts';

const PROBE_TIMEOUT_MS = 5000;
/** A firewall may drop the probes instead. TCP would retransmit them for 15 minutes, and send no keepalives meanwhile. */
const MAX_MISSED_PROBES = 3;
/** Probes queue behind uploads, during which the server is silent. Each such amount of pending bytes allows one more missed probe. */
const UPLOAD_BYTES_PER_PROBE = 32 * 1024;

// The pools of many databases share their sockets, so this state belongs to the socket.
const probedSockets = new WeakSet<WireConnection>();
/** The probes that each socket has missed since it last received anything. */
const missedProbes = new WeakMap<WireConnection, { readonly count: number; readonly receivedBytes: number }>();

export class SocketProber {
  readonly #clock: Clock;
  readonly #channels = new Set<WireConnection>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Call this only when the server has just responded on another socket. Never rejects. */
  async probe(socket: WireConnection): Promise<void> {
    const channel = probedSockets.has(socket) ? undefined : socket.openChannel();
    if (channel === undefined) return;
    const { address, receivedBytes } = socket;
    probedSockets.add(socket);
    this.#channels.add(channel);
    // Ignore errors: even a refusal shows that the socket works.
    await channel.callWithTimeout(this.#clock, PROBE_TIMEOUT_MS, { kind: 'leader' }).catch(() => {});
    channel.close();
    probedSockets.delete(socket);
    const wasCanceled = !this.#channels.delete(channel);
    if (wasCanceled || socket.receivedBytes !== receivedBytes) return;
    const earlier = missedProbes.get(socket);
    const count = earlier?.receivedBytes === receivedBytes ? earlier.count + 1 : 1;
    missedProbes.set(socket, { count, receivedBytes });
    if (count >= MAX_MISSED_PROBES + Math.floor(socket.unansweredBytes / UPLOAD_BYTES_PER_PROBE))
      socket.close(new DqliteError('CONNECTION', `${address} responds only on new connections`));
  }

  /** Cancels the running probes, whose channels would keep their sockets open. */
  close(): void {
    for (const channel of this.#channels) channel.close();
    this.#channels.clear();
  }
}
