/** Asks the node of this machine for read evidence and for its leader, from a secondary process (wire spec section 3.54). */

import type { Clock, Net } from '../../../base/host/types.ts';
import { WireConnection, type AskForEvidence } from '../../../client/internal.ts';
import { EXTENSION_ID, feature } from '../../../protocol/wire/index.ts';

const RESPONSE_TIMEOUT_MS = 2000;

export class EvidenceConnection {
  readonly #clock: Clock;
  readonly #createNet: () => Net;
  readonly #address: string;
  #connection: WireConnection | undefined = undefined;
  /** Whether the node supports EVIDENCE, to which C dqlite may never respond. */
  #isSupported = false;
  #isClosed = false;

  /** `createNet` is called for each connection, so that it can load renewed credentials. */
  constructor(clock: Clock, address: string, createNet: () => Net) {
    this.#clock = clock;
    this.#address = address;
    this.#createNet = createNet;
  }

  /** Only one call may run at a time. */
  readonly ask: AskForEvidence = async () => {
    const open = this.#connection;
    const connection = open === undefined || open.error !== undefined ? await this.#connect() : open;
    if (!this.#isSupported) return undefined;
    const reply = await connection.callWithTimeout(this.#clock, RESPONSE_TIMEOUT_MS, { kind: 'evidence' });
    return reply.kind === 'evidence' ? reply.evidence : undefined;
  };

  /** Whether the node is reachable and knows a leader. Uses a separate connection, so it may run during `ask`. */
  async knowsLeader(): Promise<boolean> {
    let connection: WireConnection | undefined;
    try {
      connection = await WireConnection.open(this.#createNet(), this.#address, RESPONSE_TIMEOUT_MS);
      const reply = await connection.callWithTimeout(this.#clock, RESPONSE_TIMEOUT_MS, { kind: 'leader' });
      return reply.kind === 'server' && reply.address !== '';
    } catch {
      return false;
    } finally {
      connection?.close();
    }
  }

  async #connect(): Promise<WireConnection> {
    const connection = await WireConnection.open(this.#createNet(), this.#address, RESPONSE_TIMEOUT_MS);
    this.#connection = connection;
    this.#isSupported = false;
    if (this.#isClosed) connection.close();
    const hello = { kind: 'client', id: EXTENSION_ID, features: feature.readEvidence } as const;
    const welcome = await connection.callWithTimeout(this.#clock, RESPONSE_TIMEOUT_MS, hello);
    this.#isSupported = welcome.kind === 'welcome' && welcome.features === feature.readEvidence;
    return connection;
  }

  close(): void {
    this.#isClosed = true;
    this.#connection?.close();
  }
}
