/**
 * The entry point of all threads in a bundled application: `dqlite-node/thread`. The bundler writes it as
 * `dqlite-node-thread.js` next to the bundle.
 */

import { packerMain as packer } from './recovery/archive/index.ts';
import { indexMain as indexer, runnerMain as runner, writerMain as writer } from './core/engine/index.ts';
import { runThread } from './base/host/index.ts';
import { main as log } from './base/host/log-program.ts';
import { main as node } from './node/thread/node-thread.ts';
import { main as restorePoint } from './recovery/point-in-time/restore-point-program.ts';
import { main as query } from './recovery/point-in-time/query-program.ts';
import { main as queryRunner } from './recovery/point-in-time/query-runner-program.ts';
import { main as sync } from './drivers/sync/thread/sync-thread.ts';

await runThread({
  'node-thread.js': node,
  'log-program.js': log,
  'read-program.js': runner,
  'write-program.js': writer,
  'index-program.js': indexer,
  'pack-program.js': packer,
  'restore-point-program.js': restorePoint,
  'query-program.js': query,
  'query-runner-program.js': queryRunner,
  'sync-thread.js': sync,
});
