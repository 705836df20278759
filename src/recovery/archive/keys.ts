/** The archive's random key. Each cluster secret encrypts a copy, so any one can read the archive and a rotation rewrites no data. */

import { decrypt, encrypt, wrappingKeyId, type ObjectStore, type Random } from '../../base/host/index.ts';
import { encodeHex } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import { randomBytes } from './archived-node.ts';

const KEY_BYTES = 32;
const ID_BYTES = 8;

const keyPrefix = (cluster: string): string => `${cluster}/keys/`;

const keyName = (id: string, secret: Uint8Array): string => `${id}-${wrappingKeyId(secret)}.key`;

/** The keys in the archive of one cluster. */
export interface Keyring {
  readonly byId: ReadonlyMap<string, Uint8Array>;
  /** The IDs of the stored keys that none of the secrets decrypts. */
  readonly unreadable: readonly string[];
}

/** `current` is the key to encrypt with. `all` has every key to try when decrypting. */
export interface ArchiveKeys extends Keyring {
  readonly current: Uint8Array | undefined;
  readonly all: readonly Uint8Array[];
}

interface StoredKeys {
  readonly ids: ReadonlySet<string>;
  readonly byId: Map<string, Uint8Array>;
  /** The names of the objects that were decrypted. */
  readonly intactNames: ReadonlySet<string>;
  /** The path of a key object that its own secret (the one identified in its name) fails to decrypt. */
  readonly damagedPath: string | undefined;
}

/**
 * Returns the keys to decrypt with (for `secrets`, see `archiveWrappingKeys`). If the secrets decrypt no key, returns a dummy key,
 * because an empty list makes `unpack` report that no secret was given. Unencrypted objects stay readable either way.
 */
export async function decryptionKeys(
  objects: ObjectStore,
  cluster: string,
  secrets: readonly Uint8Array[],
): Promise<Uint8Array[]> {
  if (secrets.length === 0) return [];
  const { byId, damagedPath } = await readKeys(objects, cluster, secrets);
  if (byId.size > 0) return [...byId.values()];
  if (damagedPath === undefined) return [new Uint8Array(KEY_BYTES)];
  throw new DqliteError('DAMAGED', `${damagedPath} is damaged: its secret does not decrypt it`, {
    hint: `pass an earlier secret of the cluster with ${setting('secret-file')}, or restore this object from a copy`,
  });
}

/** Decrypts each key with each secret, because an object's name does not prove that the object is intact. */
async function readKeys(objects: ObjectStore, cluster: string, secrets: readonly Uint8Array[]): Promise<StoredKeys> {
  const directory = keyPrefix(cluster);
  const names = new Set((await objects.list(directory)).map(({ name }) => name));
  const ids = new Set([...names].flatMap(name => /^([\da-f]+)-[\da-f]+\.key$/.exec(name)?.[1] ?? []));
  const [byId, intactNames] = [new Map<string, Uint8Array>(), new Set<string>()];
  let damagedPath: string | undefined;
  for (const id of ids) {
    for (const secret of secrets) {
      const name = keyName(id, secret);
      const stored = names.has(name) ? await objects.read(directory + name) : undefined;
      if (stored === undefined) continue;
      try {
        byId.set(id, decrypt(stored, name, [secret]));
        intactNames.add(name);
      } catch {
        damagedPath = `${objects.name}/${directory}${name}`;
      }
    }
  }
  return { ids, byId, intactNames, damagedPath };
}

/**
 * Stores every readable key under each secret that does not have an intact copy of it. `known` keys are stored too, even if
 * the listing lags or their objects were lost. If `random` is set and no key is readable, creates a key.
 */
export async function storeKeys(
  objects: ObjectStore,
  cluster: string,
  secrets: readonly Uint8Array[],
  known: Keyring | undefined,
  random?: Random,
): Promise<Keyring> {
  const { ids, byId, intactNames } = await readKeys(objects, cluster, secrets);
  for (const [id, key] of known?.byId ?? []) byId.set(id, key);
  if (byId.size === 0 && random !== undefined) {
    const key = randomBytes(random, KEY_BYTES);
    byId.set(encodeHex(randomBytes(random, ID_BYTES)), key);
  }
  for (const [id, key] of byId) {
    for (const secret of secrets) {
      const name = keyName(id, secret);
      if (!intactNames.has(name)) await objects.write(keyPrefix(cluster) + name, encrypt(key, secret));
    }
  }
  return { byId, unreadable: [...ids].filter(id => !byId.has(id)) };
}

/**
 * Returns the keys of a cluster that writes to its archive (see `storeKeys`), or no keys if there are no secrets. If the stored
 * keys are unreadable, creates a key for new commits. `KeyCheck` reports the unreadable keys.
 */
export async function ensureKeys(
  objects: ObjectStore,
  cluster: string,
  secrets: readonly Uint8Array[],
  random: Random,
  known: ArchiveKeys | undefined,
): Promise<ArchiveKeys> {
  if (secrets.length === 0) return { current: undefined, all: [], byId: new Map(), unreadable: [] };
  const { byId, unreadable } = await storeKeys(objects, cluster, secrets, known, random);
  const [first] = [...byId.keys()].toSorted();
  return { current: byId.get(first!)!, all: [...byId.values()], byId, unreadable };
}
