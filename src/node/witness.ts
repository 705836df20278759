/** Opens the witness of a cluster with this node's credentials. Members share the location, but never credentials. */

import { openArchiveLocation } from '../recovery/archive/index.ts';
import { absolutePath, parseS3Url, type Host, type ObjectStore, type S3Options } from '../base/host/index.ts';
import { redactUrl } from '../base/lib/redact.ts';
import { describeWitness, detachWitness, retireWitness, witnessLocationOf } from '../core/replica/index.ts';
import type { IdFile } from '../core/replica/id-file.ts';
import { archiveOf, witnessOf, type NodeOptions } from './options.ts';

type StoreOptions = Pick<NodeOptions, 'archive' | 'witness'>;

export const isBucket = (location: string): boolean => location.startsWith('s3://');

/** Returns the location in the `witness` option, with a directory path made absolute. */
export function configuredWitness(options: StoreOptions): string | undefined {
  const to = witnessOf(options)?.to;
  if (to === undefined) return undefined;
  if (!isBucket(to)) return absolutePath(to);
  try {
    parseS3Url(to);
    return to;
  } catch {
    // The status reports the URL, whose unsupported parameter may be a credential. Opening it fails with or without the values.
    return redactUrl(to);
  }
}

/** Opens the witness store at `location`. Rejects with DqliteError CONFIGURATION. */
export async function openWitness(
  { host, options }: { readonly host: Host; readonly options: StoreOptions },
  location: string,
): Promise<ObjectStore> {
  return openArchiveLocation(host, witnessStoreOptions(options, location));
}

/** Returns the options with which this node opens the witness at `location`. */
export function witnessStoreOptions(options: StoreOptions, location: string): S3Options & { readonly to: string } {
  if (!isBucket(location)) return { to: location };
  const settings = s3SettingsOf(options);
  // Parameters in the location override the node's S3 settings, which may describe a different server.
  const {
    endpoint = settings.endpoint,
    region = settings.region,
    addressing = settings.addressing,
  } = parseS3Url(location);
  return { ...settings, endpoint, region, addressing, to: location };
}

/** The witness step of `dqlite-node recover`. */
export interface WitnessRecovery {
  /** Lines for the plan that the operator confirms. */
  readonly plan: readonly string[];
  /** Updates the witness after the new membership has been written at `index`. Resolves with warnings. */
  finish(index: number): Promise<string[]>;
}

/** Plans the witness step of `recover` without changing anything. With `isCopy`, never contacts the original cluster's witness. */
export async function planWitnessRecovery(
  host: Host,
  file: IdFile,
  { lastIndex, isCopy, s3 }: { readonly lastIndex: number; readonly isCopy: boolean; readonly s3: S3Options },
): Promise<WitnessRecovery> {
  const { self } = file;
  if (self === undefined) return { plan: [], finish: async () => [] };
  if (isCopy) {
    const location = witnessLocationOf(file);
    return {
      plan: location === undefined ? [] : [`The witness ${location} is not changed, and this copy stops using it.`],
      finish: () => detachWitness(file, self, host.clock).then(() => []),
    };
  }
  const open = (to: string): Promise<ObjectStore> => openWitness({ host, options: { witness: { ...s3, to } } }, to);
  const found = await describeWitness(file, self, lastIndex, open, host.clock);
  const effect =
    'The witness will stop the former members from taking over. If this is a copy of a running cluster, add --copy.';
  return {
    plan: found === undefined ? [] : [found, effect],
    finish: index => retireWitness(file, self, index, open, host.clock),
  };
}

/** Returns the S3 options of `witness`, or those of `archive` if it has none. */
function s3SettingsOf(options: StoreOptions): S3Options {
  const { to: _to, ...given } = witnessOf(options) ?? {};
  return Object.values(given).some(value => value !== undefined) ? given : (archiveOf(options) ?? {});
}
