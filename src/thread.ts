/**
 * The file for all threads of a program that is bundled: `dqlite-node/thread`. The bundler writes it as
 * `dqlite-node-thread.js` beside the bundle.
 */

import { packerMain as packer } from './archive/index.ts';
import { runnerMain as runner, writerMain as writer } from './engine/index.ts';
import { runThread } from './host/index.ts';
import { main as node } from './node/thread/node-thread.ts';
import { main as past } from './point-in-time/past-program.ts';
import { main as query } from './point-in-time/query-program.ts';
import { main as queryRunner } from './point-in-time/query-runner-program.ts';
import { main as sync } from './sync/thread/sync-thread.ts';

await runThread({
  'node-thread.js': node,
  'read-program.js': runner,
  'write-program.js': writer,
  'pack-program.js': packer,
  'past-program.js': past,
  'query-program.js': query,
  'query-runner-program.js': queryRunner,
  'sync-thread.js': sync,
});
