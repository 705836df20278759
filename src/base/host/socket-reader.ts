/**
 * Two ways to read from a socket. Node's default allocates 64 KiB for each read, shrinks that to the bytes that arrived, and
 * passes them through a stream, which takes a quarter of the time of a short request. With the `onread` option, sockets read
 * into one shared buffer instead.
 */

import net from 'node:net';
import { pooledCopy } from '../lib/small-bytes.ts';

type DataHandler = (bytes: Uint8Array) => void;

export interface SocketReader {
  /** Returns the extra options to pass to `net.connect`. */
  connectOptions(received: DataHandler): { readonly onread?: net.OnReadOpts };
  /** Returns the socket to use for a connection that a server has accepted and paused. Starts reading. */
  accept(accepted: net.Socket, options: net.SocketConstructorOpts, received: DataHandler): net.Socket;
}

/** Reads through Node's stream layer, which emits the bytes as `data` events. */
export const streamReader: SocketReader = {
  connectOptions: () => ({}),
  accept: accepted => accepted.resume(),
};

/** The buffer that all sockets read into. */
const readBuffer = new Uint8Array(64 * 1024);

function onreadOptions(received: DataHandler): net.OnReadOpts {
  const callback = (size: number): boolean => {
    received(pooledCopy(readBuffer.subarray(0, size)));
    return true;
  };
  return { buffer: readBuffer, callback };
}

/**
 * Reads into a shared buffer and passes the bytes to `received`, without `data` events. A server cannot set `onread` on the
 * sockets that it accepts, so this moves an accepted socket's private handle to a new socket with that option. If the handle
 * field is missing, it falls back to `streamReader`.
 */
export const sharedBufferReader: SocketReader = {
  connectOptions: received => ({ onread: onreadOptions(received) }),
  accept(accepted, options, received) {
    const owner = accepted as unknown as { _handle?: object | null };
    const handle = owner._handle;
    if (typeof handle !== 'object' || handle === null) return streamReader.accept(accepted, options, received);
    owner._handle = null;
    const socket = new net.Socket({
      ...options,
      handle,
      onread: onreadOptions(received),
    } as net.SocketConstructorOpts);
    // The server counts the connection as open until the original socket is destroyed, so destroy it on close.
    return socket.once('close', () => accepted.destroy());
  },
};
