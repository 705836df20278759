/** Helpers that track open connections and reject new ones. */

import type { Connection, ConnectionHandlers } from '../base/host/index.ts';
import type { ProtocolHandler } from '../core/server/index.ts';

/** A set of open connections that can be destroyed together. */
export class ConnectionSet extends Set<Connection> {
  /** Adds a connection until it closes. Returns the handlers to use in place of `handlers`. */
  track(connection: Connection, handlers: ConnectionHandlers): ConnectionHandlers {
    this.add(connection);
    return withCloseListener(handlers, () => this.delete(connection));
  }

  destroy(): void {
    for (const connection of this) connection.destroy();
  }
}

/** Returns handlers that call `onClose` before they report that the connection has closed. */
export function withCloseListener(handlers: ConnectionHandlers, onClose: () => void): ConnectionHandlers {
  return {
    received: bytes => handlers.received(bytes),
    drained: () => handlers.drained(),
    ended: () => handlers.ended(),
    closed: error => {
      onClose();
      handlers.closed(error);
    },
  };
}

/** Closes a connection that was just accepted, and returns handlers that ignore it. */
export function rejectConnection(connection: Connection): ConnectionHandlers & ProtocolHandler {
  connection.destroy();
  return { received() {}, drained() {}, ended() {}, closed() {}, close() {} };
}
