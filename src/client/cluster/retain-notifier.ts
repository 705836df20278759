/** Asks the other members to retain the versions of databases that have listeners here (wire spec section 3.31). */

import { DqliteError } from '../../base/lib/errors.ts';
import { waitAtMost, type ClientHost } from '../host.ts';
import { WireConnection, negotiateExtensions } from '../transport/connection.ts';

const RESPONSE_TIMEOUT_MS = 3000;
/** How long a new change feed waits for the other members to acknowledge the RETAIN request. */
const MAX_LISTENER_WAIT_MS = 300;

interface MemberConnection {
  /** The connection after negotiation, or undefined if the member has no change feeds. The socket stays open to detect an upgrade. */
  readonly ready: Promise<WireConnection | undefined>;
  readonly opened: Promise<WireConnection>;
}

export class FeedRetentionNotifier {
  readonly #host: ClientHost;
  readonly #connections = new Map<string, MemberConnection>();

  constructor(host: ClientHost) {
    this.#host = host;
  }

  /** Sends the database names (`keys`, as byte strings) to `addresses`, and disconnects from other members. Never rejects. */
  async send(addresses: readonly string[], keys: readonly string[]): Promise<void> {
    for (const [address, link] of this.#connections) if (!addresses.includes(address)) this.#drop(address, link);
    const json = JSON.stringify(keys);
    await waitAtMost(
      this.#host.clock,
      MAX_LISTENER_WAIT_MS,
      Promise.all(addresses.map(address => this.#sendTo(address, json))),
      false,
    );
  }

  async #sendTo(address: string, json: string): Promise<void> {
    const link = this.#connections.get(address) ?? this.#open(address);
    try {
      const connection = await link.ready;
      await connection?.callWithTimeout(this.#host.clock, RESPONSE_TIMEOUT_MS, { kind: 'retain', json });
      if ((await link.opened).error !== undefined) this.#drop(address, link);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      // Drop the connection. The next `send` opens a new one.
      this.#drop(address, link);
    }
  }

  #open(address: string): MemberConnection {
    const { net, clock } = this.#host;
    const opened = WireConnection.open(net, address, RESPONSE_TIMEOUT_MS);
    const ready = opened.then(async connection => {
      const timer = connection.closeAfter(clock, RESPONSE_TIMEOUT_MS);
      return (await negotiateExtensions(connection).finally(() => timer.cancel())) ? connection : undefined;
    });
    const link = { opened, ready };
    this.#connections.set(address, link);
    return link;
  }

  #drop(address: string, link: MemberConnection): void {
    if (this.#connections.get(address) === link) this.#connections.delete(address);
    link.opened.then(
      connection => connection.close(),
      () => {},
    );
  }
}
