/** How the log writer handles a full disk. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { assertEntries, entryOf, newLog, readAll } from '../log/log.test.helpers.ts';
import { SimulatedFiles } from '../../base/simulation/index.ts';
import { LogWriter, type LogWriterEvents } from './log-writer.ts';

test('a truncation on a full disk is retried until there is space to rewrite the segment', async () => {
  const files = new SimulatedFiles();
  const log = await newLog(files);
  await log.append([2, 3, 4].map(number => entryOf(number, 8)));
  let pauses = 0;
  const pause = (): Promise<boolean> => {
    if (++pauses === 3) files.heal();
    return Promise.resolve(true);
  };
  const after = [entryOf(9, 8)];
  await new Promise<void>((resolve, reject) => {
    const events: LogWriterEvents = {
      truncated: () => writer.append(after, 3),
      stored: () => resolve(),
      installed() {},
      appendFailed: reject,
      failed: reject,
    };
    const writer = new LogWriter(log, events, () => false, pause);
    files.inject({ code: 'ENOSPC', at: 1, repeat: true, kinds: ['create', 'write'] });
    writer.truncate(3);
  });
  assert.equal(pauses, 3);
  assertEntries((await readAll(log)).slice(1), [entryOf(2, 8), ...after]);
  await log.close();
});
