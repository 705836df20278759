/** Writes a file of the log atomically. */

import type { File, Files } from '../../base/host/types.ts';
import { formatFileName } from '../disk-format/index.ts';
import { removeIfExists, writeAndClose } from '../../base/host/index.ts';

/** Creates or replaces a file with what `write` writes. Durable when it resolves. A crash leaves the old or the new file. */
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
