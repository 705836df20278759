/** The helper process that accesses an archive directory for `isolated-directory.ts`, over stdin and stdout. */

import { randomInt } from 'node:crypto';
import { VERSION } from '../lib/version.ts';
import { diskSpace } from './disk-space.ts';
import { DirectoryObjectStore } from './directory-objects.ts';
import { frameReader, writeFrame } from './frames.ts';
import { NodejsFiles } from './nodejs-files.ts';
import { toObjectFailure, performObjectRequest } from './object-requests.ts';
import type { ObjectFailure, ObjectStoreRequest } from './object-requests.ts';
import { realClock } from './real-clock.ts';
import type { ListedObject } from './types.ts';

/** The first command-line argument, which marks a process as a helper. Other releases reject it. The second argument is the directory. */
export const HELPER_ARGUMENT: string = `archive-helper-${VERSION}`;

const HEARTBEAT_MS = 1000;
/** Run the garbage collector after this many bytes. V8 would let 64 MiB of dead buffers pile up outside any memory budget. */
const GC_THRESHOLD_BYTES = 8 * 1024 ** 2;

/** A response without `id` is a heartbeat. It shows that the helper has started or a long request has progressed. */
export interface HelperResponse {
  readonly id?: number;
  readonly listed?: ListedObject[] | undefined;
  readonly hasBytes?: boolean;
  readonly isCreated?: boolean | undefined;
  readonly failure?: ObjectFailure;
}

export function createDirectoryStore(directory: string, progressed: () => void): DirectoryObjectStore {
  return new DirectoryObjectStore(
    new NodejsFiles(),
    { uint32: () => randomInt(2 ** 32) },
    diskSpace,
    directory,
    progressed,
  );
}

export function serveDirectory(directory: string): void {
  const { stdin, stdout } = process;
  // Use SIGKILL, because a normal exit would wait for hung file system calls.
  const die = (): void => void process.kill(process.pid, 'SIGKILL');
  stdin.on('close', die).on('error', die);
  stdout.on('error', die);
  // Terminals and systemd signal the whole process group, but the node needs this helper to archive its last entries.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {});
  let heartbeatMs = -Infinity;
  const heartbeat = (): void => {
    if (realClock.monotonicMs() - heartbeatMs < HEARTBEAT_MS) return;
    heartbeatMs = realClock.monotonicMs();
    writeFrame(stdout, {});
  };
  const objects = createDirectoryStore(directory, heartbeat);
  let garbageBytes = 0;
  const discard = (bytes: number): void => {
    garbageBytes += bytes;
    if (garbageBytes < GC_THRESHOLD_BYTES) return;
    garbageBytes = 0;
    realClock.defer(() => globalThis.gc?.());
  };
  const respond = async (id: number, request: ObjectStoreRequest, body: Uint8Array): Promise<void> => {
    try {
      const { listed, bytes, isCreated } = await performObjectRequest(objects, request, body);
      writeFrame(stdout, { id, listed, isCreated, hasBytes: bytes !== undefined } satisfies HelperResponse, bytes);
      discard(body.length + (bytes?.length ?? 0));
    } catch (error) {
      writeFrame(stdout, { id, failure: toObjectFailure(error) } satisfies HelperResponse);
    }
  };
  const read = frameReader<ObjectStoreRequest & { id: number }>(
    (request, body) => void respond(request.id, request, body),
  );
  stdin.on('data', (chunk: Buffer) => {
    read(chunk);
    discard(chunk.length);
  });
  heartbeat();
}
