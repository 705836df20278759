import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { nodejsHost } from '../../base/host/index.ts';
import type { Files } from '../../base/host/types.ts';
import { finishDiscarding } from './damaged-directory.ts';
import { IdFile } from '../../core/replica/id-file.ts';

const FOLDER = 'damaged-7';
const DATA = ['info.yaml', 'metadata1', 'metadata2', 'open-3', 'snapshot-1-8-9', 'snapshot-1-8-9.meta'];

/** Files of a process that is killed before its rename number `count` + 1. */
function killedAfter(count: number): Files {
  const { files } = nodejsHost();
  let renames = 0;
  return new Proxy(files, {
    get(_files, name) {
      if (name === 'rename' && renames++ === count) throw new Error('killed');
      const value: unknown = Reflect.get(files, name);
      return typeof value === 'function' ? value.bind(files) : value;
    },
  });
}

test('the next startup finishes moving damaged files aside if the previous one was killed', async t => {
  for (let count = 0; count <= DATA.length; count++) {
    const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-test-'));
    t.after(() => rmSync(directory, { recursive: true }));
    for (const name of [...DATA, 'mine.txt']) writeFileSync(path.join(directory, name), name);
    const { files } = nodejsHost();
    const idFile = await IdFile.open(files, directory);
    await idFile.write({ id: 5n, address: 'a:1' }, { state: 'joining', aside: FOLDER });

    await assert.rejects(finishDiscarding(killedAfter(count), directory), /killed/);
    await finishDiscarding(files, directory);
    assert.deepEqual(readdirSync(path.join(directory, FOLDER)).sort(), DATA);
    const left = readdirSync(directory).filter(name => !name.includes('lock') && !name.endsWith('.new'));
    assert.deepEqual(left.sort(), [FOLDER, 'dqlite-node-id', 'mine.txt']);
    const after = await IdFile.open(files, directory);
    assert.deepEqual([after.self?.id, after.note('state'), after.note('aside')], [5n, 'joining', undefined]);
  }
});
