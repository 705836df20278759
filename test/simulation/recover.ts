import { IdFile } from '../../src/core/replica/id-file.ts';
import { clearExcluded, nextRecovery, writeRecovery } from '../../src/core/replica/index.ts';
import { forceConfiguration, inspectRecoverable } from '../../src/recovery/index.ts';
import type { Member } from './cluster-world.ts';
import { DIRECTORY } from './node-world.ts';

/** Does what `dqlite-node recover` does to make a stopped node the only member. */
export async function recover(
  { host, id, address }: Member,
  { isCopy = false }: { isCopy?: boolean } = {},
): Promise<void> {
  const { configuration: from } = await inspectRecoverable(host, DIRECTORY);
  const to = { servers: [{ id, address, role: 'voter' as const }] };
  const index = await forceConfiguration(host, DIRECTORY, to);
  const file = await IdFile.open(host.files, DIRECTORY);
  if (isCopy) await clearExcluded(file, { id, address });
  else await writeRecovery(file, { id, address }, nextRecovery(file, { from, to, index }, host.clock.wallMs()));
}
