/** Exports the databases of a data directory as plain SQLite files, without a node. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { keyToBytes, NODE_IDENTITY } from '../../../src/core/engine/index.ts';
import { nodejsHost, silentLogger } from '../../../src/base/host/index.ts';
import { Log } from '../../../src/core/log/index.ts';
import { replay as replayLog } from '../../../src/recovery/index.ts';

/**
 * Writes each database of a directory into `target` under its name, and returns the names. Opens the directory as a starting
 * node does.
 */
export async function replay(directory: string, target: string): Promise<string[]> {
  const host = nodejsHost();
  const log = await Log.open({ ...host, directory, logger: silentLogger });
  try {
    const engine = await replayLog(host, log);
    const names = [...engine.databases.keys()];
    for (const key of names) {
      const image = engine.pinImage(key, NODE_IDENTITY);
      assert.ok(image !== undefined);
      writeFileSync(path.join(target, Buffer.from(keyToBytes(key)).toString()), Buffer.concat([...image.pages()]));
      image.release();
    }
    engine.close();
    return names.map(key => Buffer.from(keyToBytes(key)).toString());
  } finally {
    await log.close();
  }
}
