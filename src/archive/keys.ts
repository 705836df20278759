/**
 * The key of an archive: random, and stored encrypted by each secret of the cluster. So a new secret needs no data to be
 * written again. Without any of the secrets the archive is lost.
 */

import { decrypted, encrypted, secretName, type Objects, type Random } from '../host/index.ts';
import { encodeHex } from '../lib/bytes.ts';
import { DqliteError } from '../lib/errors.ts';
import { namesBelow } from './catalog.ts';
import { keyFolder } from './names.ts';

const KEY_BYTES = 32;
const ID_BYTES = 8;

/** Returns all keys of a cluster's archive that these secrets can read. `secrets`: see `archiveSecrets`. */
export async function readKeys(
  objects: Objects,
  cluster: string,
  secrets: readonly Uint8Array[],
): Promise<Map<string, Uint8Array>> {
  const keys = new Map<string, Uint8Array>();
  const names = await namesBelow(objects, keyFolder(cluster));
  for (const secret of secrets) {
    const suffix = `-${secretName(secret)}.key`;
    for (const name of names.filter(candidate => candidate.endsWith(suffix))) {
      const id = name.slice(0, -suffix.length);
      const stored = keys.has(id) ? undefined : await objects.read(keyFolder(cluster) + name);
      if (stored !== undefined)
        keys.set(id, decrypted(stored, `${objects.name}/${keyFolder(cluster)}${name}`, [secret]));
    }
  }
  return keys;
}

/**
 * Returns the key to encrypt with. Creates one if there is none that these secrets can read, and stores all of them for
 * each secret that lacks them. Returns undefined without secrets.
 */
export async function ensureKey(
  objects: Objects,
  cluster: string,
  secrets: readonly Uint8Array[],
  random: Random,
): Promise<Uint8Array | undefined> {
  if (secrets.length === 0) return undefined;
  const keys = await readKeys(objects, cluster, secrets);
  if (keys.size === 0) {
    const key = new Uint8Array(KEY_BYTES);
    const id = new Uint8Array(ID_BYTES);
    random.fill(key);
    random.fill(id);
    keys.set(encodeHex(id), key);
  }
  const names = await namesBelow(objects, keyFolder(cluster));
  for (const [id, key] of keys) {
    for (const secret of secrets) {
      const name = `${id}-${secretName(secret)}.key`;
      if (!names.includes(name)) await objects.write(keyFolder(cluster) + name, encrypted(key, secret));
    }
  }
  const [first] = [...keys].toSorted(([a], [b]) => (a < b ? -1 : 1));
  if (first === undefined) throw new DqliteError('IO', `${objects.name}: the archive has no key`);
  return first[1];
}
