/**
 * A Socket.IO adapter that connects the instances of an application through `notify` and `listen`.
 *
 *     const io = new Server(httpServer, { adapter: createAdapter(db) });
 */

import '../../base/host/missing-globals.ts';
import { ClusterAdapterWithHeartbeat } from 'socket.io-adapter';
import type { Adapter, ClusterAdapterOptions, ClusterMessage, ClusterResponse } from 'socket.io-adapter';
import type { Client } from '../../client/index.ts';
import { PacketBus, type Packet } from './bus.ts';

export interface AdapterOptions extends ClusterAdapterOptions {
  /** The channel of the notifications. Default `socket.io`. Applications that share a database need different ones. */
  readonly channel?: string | undefined;
  /** Called when a packet could not be sent or may have been missed, or when listening fails. The default emits a process warning. */
  readonly onError?: ((error: Error) => void) | undefined;
}

/** Returns the `adapter` option of a Socket.IO server. Close the server before the client. */
export function createAdapter(db: Client, options: AdapterOptions = {}): (namespace: unknown) => Adapter {
  const { channel = 'socket.io', onError = error => process.emitWarning(error), ...heartbeat } = options;
  const bus = new PacketBus(db, channel, onError);
  // Socket.IO calls this with `new`, which an arrow function does not allow.
  return function (namespace) {
    return new DqliteAdapter(namespace, bus, heartbeat);
  };
}

class DqliteAdapter extends ClusterAdapterWithHeartbeat {
  readonly #bus: PacketBus;
  #isStarted = false;
  #isClosed = false;

  constructor(namespace: unknown, bus: PacketBus, options: ClusterAdapterOptions) {
    super(namespace, options);
    this.#bus = bus;
    bus.attach(this.nsp.name as string, this.#onPacket);
    this.init();
  }

  /** Starts the adapter once. The constructor calls this, and some versions of Socket.IO call it again. */
  override init(): void {
    if (!this.#isStarted) super.init();
    this.#isStarted = true;
  }

  override async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    super.close();
    await this.#bus.detach(this.nsp.name as string, this.#onPacket);
  }

  readonly #onPacket = ({ to, body }: Packet): void => {
    if (to === undefined) this.onMessage(body as ClusterMessage, NO_OFFSET);
    else if (to === this.uid) this.onResponse(body as ClusterResponse);
  };

  protected override async doPublish(message: ClusterMessage): Promise<string> {
    await this.#bus.send({ namespace: message.nsp, body: message });
    return NO_OFFSET;
  }

  protected override doPublishResponse(requester: string, response: ClusterResponse): Promise<void> {
    return this.#bus.send({ namespace: response.nsp, to: requester, body: response });
  }
}

/** Socket.IO uses offsets only for connection state recovery, which this adapter does not support. */
const NO_OFFSET = '';
