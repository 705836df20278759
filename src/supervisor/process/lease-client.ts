/** A supervisor's connection to the leader. */

import { requireFencing, WireConnection, type ClientHost } from '../../client/internal.ts';
import type { LeaseResponse, LeaseRequest } from '../../protocol/lease/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { waitAtMost } from '../../base/host/index.ts';

/** How often a pending request checks whether there is a new leader. */
const LEADER_CHECK_MS = 25;

/** Sends LEASE on a connection that has passed `requireFencing`. Rejects with DqliteError. */
export async function requestLease(connection: WireConnection, request: LeaseRequest): Promise<LeaseResponse> {
  const answer = await connection.call({ kind: 'lease', json: JSON.stringify(request) });
  if (answer.kind !== 'report') throw new DqliteError('PROTOCOL', `${connection.address} sent an invalid lease`);
  return JSON.parse(answer.json) as LeaseResponse;
}

export class LeaseClient {
  readonly #host: ClientHost;
  readonly #leaderAddress: () => string | undefined;
  readonly #timeoutMs: number;
  #connection: Promise<WireConnection> | undefined = undefined;
  #connectedAddress: string | undefined = undefined;

  /** `leader` returns the address of the leader that this machine's node follows. */
  constructor(host: ClientHost, leader: () => string | undefined, timeoutMs: number) {
    this.#host = host;
    this.#leaderAddress = leader;
    this.#timeoutMs = timeoutMs;
  }

  /** Sends a lease request to the leader. Rejects with DqliteError on failure, on timeout, or if the leader changes. */
  async request(request: LeaseRequest): Promise<LeaseResponse> {
    const { clock } = this.#host;
    const address = this.#leaderAddress();
    if (address === undefined) throw new DqliteError('NO_LEADER', 'the cluster has no leader');
    if (address !== this.#connectedAddress) this.close();
    this.#connectedAddress = address;
    const endMs = clock.monotonicMs() + this.#timeoutMs;
    const response = this.#send(address, request);
    try {
      for (;;) {
        const answer = await waitAtMost(clock, LEADER_CHECK_MS, response);
        if (answer !== undefined) return answer;
        if ((this.#leaderAddress() ?? address) === address && clock.monotonicMs() < endMs) continue;
        throw new DqliteError('TIMEOUT', `the leader ${address} is not responding`);
      }
    } catch (error) {
      this.close();
      throw error;
    }
  }

  async #send(address: string, request: LeaseRequest): Promise<LeaseResponse> {
    const isNew = this.#connection === undefined;
    this.#connection ??= WireConnection.open(this.#host.net, address, this.#timeoutMs);
    const connection = await this.#connection;
    if (isNew) await requireFencing(connection);
    return requestLease(connection, request);
  }

  close(): void {
    this.#connection?.then(
      connection => connection.close(),
      () => {},
    );
    this.#connection = undefined;
  }
}
