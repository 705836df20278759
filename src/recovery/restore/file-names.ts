/** Chooses a file name for each database. Database names (any string of up to 511 bytes) can be invalid or collide as file names. */

import { FileError, type Host } from '../../base/host/index.ts';
import { decodeUtf8, encodeUtf8 } from '../../base/lib/bytes.ts';
import { crc32 } from '../../core/disk-format/index.ts';
import { SIDECAR_SUFFIX } from '../output-file.ts';

const MAX_STEM_LENGTH = 100;

/**
 * Returns distinct file names, in the order of `databases`. A database keeps its name if the file system allows that. Only
 * the file system knows which names it considers equal or too long, so this creates and removes an empty file for each. With
 * `isStable`, a changed name always gets a suffix, so that it cannot collide with a database that is created later. Rejects
 * with FileError.
 */
export async function fileNamesFor(
  { files, random }: Pick<Host, 'files' | 'random'>,
  directory: string,
  databases: readonly Uint8Array[],
  isStable = false,
): Promise<string[]> {
  const prefix = `.${random.uint32().toString(16).padStart(8, '0')}-`;
  const probes: string[] = [];
  const claim = async (name: string): Promise<string> => {
    const path = files.join(directory, prefix + name);
    const file = await files.open(path, { mode: 'create' });
    probes.push(path);
    await file.close();
    return name;
  };
  const plain = databases.map(name => decodeUtf8(name).replaceAll(/[/\\:\0]/g, '_'));
  const all = new Set(plain.map(foldFileName));
  const isUsable = (name: string): boolean =>
    !/^\.\.?$/.test(name) && !(SIDECAR_SUFFIX.test(name) && all.has(foldFileName(name.replace(SIDECAR_SUFFIX, ''))));
  const isUnchanged = (i: number): boolean => Buffer.compare(encodeUtf8(plain[i]!), databases[i]!) === 0;
  // Sort the databases, so that the winner of a name collision does not depend on their order in the snapshot.
  const order = [...databases.keys()].toSorted(
    (a, b) => Number(isUnchanged(b)) - Number(isUnchanged(a)) || Buffer.compare(databases[a]!, databases[b]!),
  );
  const names: (string | undefined)[] = [];
  try {
    for (const i of order)
      if (isUsable(plain[i]!) && (!isStable || isUnchanged(i)))
        names[i] = await claim(plain[i]!).catch(() => undefined);
    for (const i of order) {
      for (let attempt = 0; names[i] === undefined; attempt++) {
        names[i] = await claim(portableFileName(databases[i]!, attempt)).catch((error: unknown) =>
          error instanceof FileError && error.code === 'EEXIST' ? undefined : Promise.reject(error),
        );
      }
    }
    return names as string[];
  } finally {
    for (const path of probes) await files.remove(path);
  }
}

export const foldFileName = (name: string): string => name.normalize('NFC').toLowerCase();

/** Returns a name that is valid on every file system, and the same in every restore. */
function portableFileName(database: Uint8Array, attempt: number): string {
  const stem = decodeUtf8(database)
    .replaceAll(/^\.|[^\w.-]/g, '_')
    .slice(0, MAX_STEM_LENGTH);
  return `${stem}~${crc32(database, attempt).toString(16).padStart(8, '0')}`;
}
