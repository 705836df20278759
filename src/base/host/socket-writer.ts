/**
 * Writes to a socket's file descriptor without Node's stream layer. That layer creates a request object and schedules a
 * callback for each write, which takes a third as long as the system call.
 */

import fs from 'node:fs';
import type net from 'node:net';

/** Returns how many bytes the operating system has accepted. The caller passes the rest to the stream. */
export type DirectWrite = (bytes: Uint8Array) => number;

/** Direct writes are disabled on Bun and Deno, which imitate a socket's private fields but may use blocking descriptors. */
const isNodejs = process.versions['bun'] === undefined && process.versions['deno'] === undefined;

/** Returns a `DirectWrite` for a connected socket without TLS, or undefined if it has no descriptor, as on Windows. */
export function directWriteTo(socket: net.Socket): DirectWrite | undefined {
  const descriptor = (socket as { _handle?: { fd?: unknown } | null })._handle?.fd;
  if (!isNodejs || typeof descriptor !== 'number' || descriptor < 0) return undefined;
  return bytes => {
    // Do not overtake bytes queued in the stream, and do not write to a closed socket, whose descriptor may be reused.
    if (!socket.writable || socket.writableLength > 0) return 0;
    try {
      return fs.writeSync(descriptor, bytes, 0, bytes.length);
    } catch (error) {
      // On EAGAIN or ENOBUFS (macOS is temporarily out of buffers), leave the bytes to the stream, which waits.
      const { code } = error as NodeJS.ErrnoException;
      if (code === 'EAGAIN' || code === 'ENOBUFS') return 0;
      socket.destroy(error as Error);
      return bytes.length;
    }
  };
}
