import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { File, OpenOptions } from '../../base/host/types.ts';
import { SimulatedFiles } from '../../base/simulation/index.ts';
import { assertEntries, backgroundDone, entriesOf, listDirectory, newLog } from './log.test.helpers.ts';

/** Like a Windows drive under WSL 2, where an open file has no size once it is renamed. */
class WindowsDrive extends SimulatedFiles {
  override async open(path: string, options: OpenOptions): Promise<File> {
    const file = await super.open(path, options);
    const size = file.size.bind(file);
    file.size = async () => {
      await (await super.open(path, { mode: 'read' })).close();
      return size();
    };
    return file;
  }
}

test('reads a segment that was renamed since the previous read, on a drive where the open file then fails', async () => {
  const files = new WindowsDrive();
  const log = await newLog(files, { segmentSize: 16_384 });
  const entries = entriesOf(2, [4096, 4096, 12_288]);
  await log.append(entries.slice(0, 1));
  assertEntries(await log.readEntries(2, 2, Infinity), entries.slice(0, 1));
  await log.append(entries.slice(1, 2));
  await log.append(entries.slice(2));
  await backgroundDone();
  assert.ok((await listDirectory(files)).includes('0000000000000002-0000000000000003'));
  assertEntries(await log.readEntries(3, 4, Infinity), entries.slice(1));
  await log.close();
});
