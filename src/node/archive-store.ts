/** Opens the archive of a node (design rules, "Bootstrap"). */

import { isLoopbackMember, type Host, type ObjectStore } from '../base/host/index.ts';
import { openArchiveLocation, type PlaceOptions } from '../recovery/archive/index.ts';
import type { NodeOptions } from './options.ts';

/**
 * A missing directory may be an unmounted disk, so it neither counts as empty nor is created. The exception is a node on loopback,
 * which is used for development. Does not access the location. Rejects with DqliteError CONFIGURATION.
 */
export async function openNodeArchive(
  host: Host,
  place: PlaceOptions,
  { address, bind = address }: Pick<NodeOptions, 'address' | 'bind'>,
): Promise<ObjectStore> {
  const objects = await openArchiveLocation(host, place);
  if (isLoopbackMember(address) && isLoopbackMember(bind)) return objects;
  return {
    name: objects.name,
    list: (directory, options) => objects.list(directory, { ...options, needsRoot: true }),
    read: (name, range) => objects.read(name, range),
    write: (name, bytes, options) => objects.write(name, bytes, { ...options, needsRoot: true }),
    create: (name, bytes) => objects.create(name, bytes),
    remove: names => objects.remove(names),
    close: async () => objects.close?.(),
  };
}
