/** Closes unencrypted connections when the `plainTextUntil` deadline passes. */

import type { Clock, Connection, ConnectionHandlers, Listener, Logger, Net, Timer } from '../base/host/index.ts';
import { withCloseListener } from './connection-set.ts';

/** How often to recheck the deadline. The system clock can change, and Node.js timers are limited to 24 days. */
const CHECK_INTERVAL_MS = 3_600_000;

export class PlaintextDeadlineNet implements Net {
  readonly #net: Net;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #untilMs: number;
  readonly #plaintextConnections = new Set<Connection>();
  #timer: Timer | undefined = undefined;

  constructor(net: Net, untilMs: number, clock: Clock, logger: Logger) {
    this.#net = net;
    this.#clock = clock;
    this.#logger = logger;
    this.#untilMs = untilMs;
    this.#checkDeadline();
  }

  listen(address: string, accept: (connection: Connection) => ConnectionHandlers): Promise<Listener> {
    return this.#net.listen(address, connection => {
      this.#track(connection);
      return withCloseListener(accept(connection), () => this.#plaintextConnections.delete(connection));
    });
  }

  async connect(address: string, timeoutMs: number): Promise<(handlers: ConnectionHandlers) => Connection> {
    const attach = await this.#net.connect(address, timeoutMs);
    return handlers => {
      const connection: Connection = attach(
        withCloseListener(handlers, () => this.#plaintextConnections.delete(connection)),
      );
      this.#track(connection);
      return connection;
    };
  }

  flush(): void {
    this.#net.flush();
  }

  close(): void {
    this.#timer?.cancel();
  }

  #track(connection: Connection): void {
    if (connection.kind === undefined && connection.defect === undefined) this.#plaintextConnections.add(connection);
  }

  #checkDeadline(): void {
    const leftMs = this.#untilMs - this.#clock.wallMs();
    if (leftMs > 0) {
      this.#timer = this.#clock.setTimer(Math.min(leftMs, CHECK_INTERVAL_MS), () => this.#checkDeadline());
      return;
    }
    if (this.#plaintextConnections.size === 0) return;
    const peers = [...new Set(Array.from(this.#plaintextConnections, ({ peer }) => peer))];
    this.#logger.warn({ peers }, 'unencrypted connections are no longer accepted: open ones were closed');
    for (const connection of this.#plaintextConnections) connection.destroy();
  }
}
