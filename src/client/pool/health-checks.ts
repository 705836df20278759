/** Finds the connections of a pool whose server has stopped responding, or is no longer the leader. */

import type { Timer } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { ClientHost } from '../host.ts';
import type { WireConnection } from '../transport/connection.ts';
import type { ServerFinder } from '../transport/leader.ts';
import type { PooledSession } from './pooled-session.ts';
import { SocketProber } from './socket-prober.ts';

interface HealthSettings {
  readonly host: ClientHost;
  readonly checkIntervalMs: number;
  readonly connectTimeoutMs: number;
}

interface CheckedPool {
  readonly sessions: ReadonlySet<PooledSession>;
  idleSessions(): readonly PooledSession[];
  /** Whether the pool has connections, or must open some. */
  needsChecks(): boolean;
  /** Called once per `checkIntervalMs`, before the idle connections are checked. */
  closeExpired(): void;
  onLeaderLost(server: WireConnection): void;
}

export class HealthChecks {
  readonly #settings: HealthSettings;
  readonly #finder: ServerFinder;
  readonly #pool: CheckedPool;
  readonly #prober: SocketProber;
  #timer: Timer | undefined = undefined;
  /** Unresponsive servers for which a search for a replacement leader is running. */
  readonly #unresponsiveServers = new Set<string>();

  constructor(settings: HealthSettings, finder: ServerFinder, pool: CheckedPool) {
    this.#settings = settings;
    this.#finder = finder;
    this.#pool = pool;
    this.#prober = new SocketProber(settings.host.clock);
  }

  /** Schedules the checks. They run twice per `checkIntervalMs`, because it takes two checks to find a call silent. */
  start(isSecondHalf = false): void {
    if (this.#timer !== undefined) return;
    const { host, checkIntervalMs } = this.#settings;
    this.#timer = host.clock.setTimer(checkIntervalMs / 2, () => {
      this.#timer = undefined;
      this.#checkSilentConnections();
      if (isSecondHalf) this.#checkIdleConnections();
      if (this.#pool.needsChecks()) this.start(!isSecondHalf);
    });
  }

  /** Cancels the next check. */
  cancel(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  /** Cancels the running probes, which would keep their sockets open. */
  cancelProbes(): void {
    this.#prober.close();
  }

  #checkIdleConnections(): void {
    const { host, checkIntervalMs } = this.#settings;
    this.#pool.closeExpired();
    const sinceMs = host.clock.monotonicMs() - checkIntervalMs;
    const unused = this.#pool.idleSessions().filter(({ lastUsedMs }) => lastUsedMs <= sinceMs);
    for (const session of unused) void this.#checkLeadership(session);
  }

  /** Looks for a new leader if a call gets no response. The cause may be a partition, which TCP takes 15 minutes to detect. */
  #checkSilentConnections(): void {
    const nowMs = this.#settings.host.clock.monotonicMs();
    for (const session of this.#pool.sessions) {
      const { connection } = session;
      const isSilent = connection.awaitsResponse && connection.receivedBytes === session.bytesAtLastCheck;
      session.bytesAtLastCheck = connection.awaitsResponse ? connection.receivedBytes : -1;
      session.socketBytesAtLastCheck = connection.socket.receivedBytes;
      session.silentSinceMs = isSilent ? Math.min(session.silentSinceMs, nowMs) : Infinity;
      if (isSilent && !this.#unresponsiveServers.has(connection.memberAddress))
        void this.#searchForNewLeader(connection);
    }
  }

  async #searchForNewLeader(silent: WireConnection): Promise<void> {
    const { address, memberAddress } = silent;
    this.#unresponsiveServers.add(memberAddress);
    try {
      const leader = await this.#finder.search();
      leader.close();
      const isStillLeader = leader.memberAddress === memberAddress;
      const reason = isStillLeader
        ? 'was temporarily unreachable'
        : `is not responding, and ${leader.address} is now the leader`;
      const error = new DqliteError('CONNECTION', `${address} ${reason}`);
      const silentSockets = new Set<WireConnection>();
      for (const session of this.#pool.sessions) {
        const { connection } = session;
        if (connection.memberAddress !== memberAddress || !connection.awaitsResponse) continue;
        const isSocketSilent = connection.socket.receivedBytes === session.socketBytesAtLastCheck;
        if (isStillLeader && !this.#wasUnreachable(session)) {
          if (isSocketSilent) void this.#prober.probe(connection.socket);
          continue;
        }
        connection.close(error);
        if (isSocketSilent) silentSockets.add(connection.socket);
      }
      // Close the silent sockets too, because their other channels would wait for the same TCP retransmission.
      for (const socket of silentSockets) socket.close(error);
      if (!isStillLeader) this.#pool.onLeaderLost(silent);
    } catch {
      // No other leader was found, so keep waiting for the silent server.
    } finally {
      this.#unresponsiveServers.delete(memberAddress);
    }
  }

  /** Whether the server was unreachable while this connection was silent. If so, TCP's backoff may double the outage. */
  #wasUnreachable({ connection, bytesAtLastCheck, silentSinceMs }: PooledSession): boolean {
    return (
      connection.receivedBytes === bytesAtLastCheck &&
      this.#finder.lastUnreachableMs(connection.address) >= silentSinceMs
    );
  }

  /** Checks that an idle connection's server still leads. A call may take the connection meanwhile, and queues behind the check. */
  async #checkLeadership(session: PooledSession): Promise<void> {
    const { connection } = session;
    const { host, connectTimeoutMs, checkIntervalMs } = this.#settings;
    const { address } = connection;
    const timer = host.clock.setTimer(connectTimeoutMs, () => {
      // If a call has taken the connection, do not close it: the server may just be busy. `#checkSilentConnections` handles that case.
      if (this.#pool.idleSessions().includes(session))
        connection.close(new DqliteError('CONNECTION', `${address} is not responding`));
    });
    try {
      const reply = await connection.call({ kind: 'leader' });
      if (reply.kind !== 'server' || !this.#finder.isStillLeader(connection, reply.address))
        this.#pool.onLeaderLost(connection);
      else this.#finder.refreshMembers(connection, checkIntervalMs);
    } catch {
      // The connection broke, and `#onBroken` has already handled that.
    } finally {
      timer.cancel();
    }
  }
}
