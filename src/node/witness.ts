/** Opens the witness of a cluster with this node's credentials. Members share the location, but never credentials. */

import { openPlace } from '../archive/index.ts';
import { absolutePath, parseS3Url, type Host, type Objects, type S3Options } from '../host/index.ts';
import { retireWitness } from '../replica/index.ts';
import { IdFile } from './directory/id-file.ts';
import { archiveOf, witnessOf, type NodeOptions } from './options.ts';

type StoreOptions = Pick<NodeOptions, 'archive' | 'witness'>;

const isBucket = (location: string): boolean => location.startsWith('s3://');

/** Returns the location that the `witness` option asks for. */
export function initialWitness(options: StoreOptions): string | undefined {
  const to = witnessOf(options)?.to;
  return to === undefined || isBucket(to) ? to : absolutePath(to);
}

/** Rejects with DqliteError CONFIGURATION. */
export async function openWitness(
  { host, options }: { readonly host: Host; readonly options: StoreOptions },
  location: string,
): Promise<Objects> {
  if (!isBucket(location)) return openPlace(host, { to: location });
  const settings = s3SettingsOf(options);
  // The settings may describe another server, so the parameters of the location take precedence.
  const {
    endpoint = settings.endpoint,
    region = settings.region,
    addressing = settings.addressing,
  } = parseS3Url(location);
  return openPlace(host, { ...settings, endpoint, region, addressing, to: location });
}

/**
 * Must follow `recover`, which has written a membership at `index`, so that no former member can take over. Resolves
 * with warnings.
 */
export async function closeRecoveredWitness(
  host: Host,
  directory: string,
  index: number,
  settings: S3Options,
): Promise<string[]> {
  const file = await IdFile.open(host.files, directory);
  if (file.self === undefined) return [];
  const open = (to: string): Promise<Objects> => openWitness({ host, options: { witness: { ...settings, to } } }, to);
  return retireWitness(file, file.self, index, open, host.clock);
}

/** Returns the S3 options of `witness`, or those of `archive` if it has none. */
function s3SettingsOf(options: StoreOptions): S3Options {
  const { to: _to, ...given } = witnessOf(options) ?? {};
  return Object.values(given).some(value => value !== undefined) ? given : (archiveOf(options) ?? {});
}
