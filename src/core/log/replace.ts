/** Writes through temporary files, which the next start removes after a crash. */

import type { File, Files } from '../../base/host/types.ts';
import { formatFileName } from '../disk-format/index.ts';
import { removeIfExists, writeAndClose } from '../../base/host/index.ts';

const PROBE_BLOCK = new Uint8Array(4096);

/** Atomically creates or replaces a file, whose content `write` supplies. The file is durable when this resolves. */
export async function replaceFile(
  files: Files,
  directory: string,
  name: string,
  write: (file: File) => Promise<void>,
): Promise<void> {
  const temporary = files.join(directory, formatFileName({ kind: 'temporary', of: name }));
  await removeIfExists(files, temporary); // an earlier attempt may have left it
  await writeAndClose(await files.open(temporary, { mode: 'create', durable: true }), write);
  await files.rename(temporary, files.join(directory, name));
  await files.syncDirectory(directory);
}

/** Tests a directory by creating, durably writing and removing a file. */
export async function writeProbeFile(files: Files, directory: string): Promise<void> {
  const path = files.join(directory, formatFileName({ kind: 'temporary', of: 'probe' }));
  try {
    await writeAndClose(await files.open(path, { mode: 'create', durable: true }), file =>
      file.write([PROBE_BLOCK], 0),
    );
  } finally {
    await removeIfExists(files, path);
  }
}
