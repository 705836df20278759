import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Configuration } from '../raft/index.ts';
import { checkNotExcluded, nextRecovery, readRecovery, writeRecovery } from './exclusion.ts';
import type { KeyValueFile } from './witness/notes.ts';

const fileWith = (lines: Record<string, string | undefined>): KeyValueFile => ({
  note: key => lines[key],
  write: async (_self, changes) => void Object.assign(lines, changes),
});

const members = (...ids: bigint[]): Configuration => ({
  servers: ids.map(id => ({ id, address: `n${id}`, role: 'voter' })),
});

test('reads the lines of version 0.10.0, and directories without them', () => {
  assert.equal(readRecovery(fileWith({})), undefined);
  assert.deepEqual(readRecovery(fileWith({ recovery: '7 40' })), { version: 7, index: 40, excluded: [] });
  assert.deepEqual(readRecovery(fileWith({ recovery: '7 40 1,18446744073709551615' }))?.excluded, [
    '1',
    '18446744073709551615',
  ]);
  assert.throws(() => checkNotExcluded(fileWith({ excluded: 'yes' })), /this node is excluded/);
  assert.throws(() => checkNotExcluded(fileWith({ recovery: '7' })), /invalid line/);
});

test('a second recovery keeps the earlier exclusions, except those of its members', async () => {
  const file = fileWith({ recovery: '7 40 1,2', excluded: 'yes' });
  const recovery = nextRecovery(file, { from: members(3n, 4n), to: members(2n, 3n), index: 50 }, 0);
  await writeRecovery(file, { id: 3n, address: 'n3' }, recovery);
  assert.deepEqual([file.note('recovery'), file.note('excluded')], ['8 50 4,1', undefined]);
});
