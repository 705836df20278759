/** Writes through temporary files, which the next start removes after a crash. */

import type { File, Files } from '../../base/host/types.ts';
import { formatFileName } from '../disk-format/index.ts';
import { removeIfExists, writeAndClose } from '../../base/host/index.ts';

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
