/**
 * The key of an archive: random, and stored encrypted by each secret of the cluster. So a new secret needs no data to be
 * written again. Without any of the secrets the archive is lost.
 */

import { decrypted, encrypted, secretName, type Objects, type Random } from '../host/index.ts';
import { encodeHex } from '../lib/bytes.ts';
import { DqliteError } from '../lib/errors.ts';

const KEY_BYTES = 32;
const ID_BYTES = 8;

const keyFolder = (cluster: string): string => `${cluster}/keys/`;

async function keyNames(objects: Objects, cluster: string): Promise<string[]> {
  return (await objects.list(keyFolder(cluster))).map(({ name }) => name);
}

/** The key to encrypt with, and all keys to decrypt with. */
export interface Keys {
  readonly current: Uint8Array | undefined;
  readonly all: readonly Uint8Array[];
  readonly byId: ReadonlyMap<string, Uint8Array>;
}

/**
 * Returns the keys to decrypt with. `secrets`: see `archiveSecrets`. If they open no key, the result is a placeholder,
 * because an empty list makes `unpack` report that no secret was given. Unencrypted objects stay readable either way.
 */
export async function decryptionKeys(
  objects: Objects,
  cluster: string,
  secrets: readonly Uint8Array[],
): Promise<Uint8Array[]> {
  const keys = [...(await readKeys(objects, cluster, secrets)).values()];
  return keys.length === 0 && secrets.length > 0 ? [new Uint8Array(KEY_BYTES)] : keys;
}

/** Returns all keys of a cluster's archive that these secrets can read. */
async function readKeys(
  objects: Objects,
  cluster: string,
  secrets: readonly Uint8Array[],
): Promise<Map<string, Uint8Array>> {
  const keys = new Map<string, Uint8Array>();
  const names = secrets.length === 0 ? [] : await keyNames(objects, cluster);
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
 * Creates a key if these secrets cannot decrypt any existing one, and stores every key under each secret that does not
 * have it yet. `known` keys are kept even if the listing lags or their objects were lost. Without secrets, there are no
 * keys.
 */
export async function ensureKeys(
  objects: Objects,
  cluster: string,
  secrets: readonly Uint8Array[],
  random: Random,
  known: Keys | undefined,
): Promise<Keys> {
  if (secrets.length === 0) return { current: undefined, all: [], byId: new Map() };
  const keys = new Map([...(known?.byId ?? []), ...(await readKeys(objects, cluster, secrets))]);
  if (keys.size === 0) {
    const key = new Uint8Array(KEY_BYTES);
    const id = new Uint8Array(ID_BYTES);
    random.fill(key);
    random.fill(id);
    keys.set(encodeHex(id), key);
  }
  const names = await keyNames(objects, cluster);
  for (const [id, key] of keys) {
    for (const secret of secrets) {
      const name = `${id}-${secretName(secret)}.key`;
      if (!names.includes(name)) await objects.write(keyFolder(cluster) + name, encrypted(key, secret));
    }
  }
  const [first] = [...keys].toSorted(([a], [b]) => (a < b ? -1 : 1));
  if (first === undefined) throw new DqliteError('IO', `${objects.name}: the archive has no encryption key`);
  return { current: first[1], all: [...keys.values()], byId: keys };
}
