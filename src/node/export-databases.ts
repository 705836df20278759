/** The public `exportDatabases` function, which saves a cluster's databases as SQLite files. */

import type { ExportedDatabase, ExportManyOptions } from '../recovery/index.ts';
import { lazyImport, createClientHost, nodejsHost, type Protection } from '../base/host/index.ts';

const loadRecovery = lazyImport(() => import('../recovery/index.ts'));

/**
 * Saves each matching database of a running cluster as an SQLite file, and resolves with the files by database. Each file
 * is a consistent snapshot, but of its own point in time. Rejects with a DatabasesError that lists the failures.
 *
 *     await exportDatabases({ servers: ['127.0.0.1:9001'], match: 'tenant-*', directory: 'tenants' });
 */
export async function exportDatabases(options: ExportManyOptions & Protection): Promise<Map<string, ExportedDatabase>> {
  const { exportMatching } = await loadRecovery();
  return exportMatching(createClientHost(nodejsHost(), options), options);
}
