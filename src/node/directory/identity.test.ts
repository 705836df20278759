/** How startup treats a directory: an empty one never votes as its former member, and no cluster is bootstrapped by accident. */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { nodejsHost, silentLogger } from '../../base/host/index.ts';
import type { DqliteError } from '../../base/lib/errors.ts';
import { IdFile } from '../../core/replica/id-file.ts';
import { startModeOf, storedIdentity, warnOfSecondCluster, type StartMode } from './identity.ts';
import type { NodeOptions } from '../options.ts';

type Given = Partial<NodeOptions> & { readonly isEmpty?: boolean; readonly file?: string; readonly info?: bigint };

const JOINING = '5 a:1\nstate joining\n';

const CASES: readonly (readonly [Given, StartMode | RegExp])[] = [
  [{}, 'found'],
  [{ id: 1n }, 'found'],
  [{ id: 5n }, /is empty: node 5 may have lost its data/],
  [{ id: 5n, new: true }, 'wait'],
  [{ id: 1n, join: ['b:1'] }, 'join'],
  [{ id: 5n, join: ['b:1'] }, 'join'],
  [{ id: 5n, info: 5n }, 'wait'],
  [{ file: JOINING }, /has not joined its cluster yet/],
  [{ file: JOINING, id: 1n }, /has not joined its cluster yet/],
  [{ file: JOINING, join: ['b:1'] }, 'join'],
  [
    { file: JOINING, join: ['b:1'], isEmpty: false },
    /has not joined its cluster yet, but the directory already contains a log/,
  ],
  [{ file: '5 a:1\nstate founding\n', join: ['b:1'] }, 'join'],
  [{ file: '5 a:1\nstate founding\n', isEmpty: false }, 'continue'],
  [{ file: '5 a:1\n', id: 5n }, 'continue'],
  [{ file: '5 a:1\n', join: ['b:1'] }, 'continue'],
  [{ isEmpty: false }, 'continue'],
  [{ isEmpty: false, id: 5n, new: true }, /already belongs to a node/],
];

test('startup accepts or rejects each combination of directory state and options', async t => {
  const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-identity-'));
  t.after(() => rmSync(directory, { recursive: true }));
  for (const [{ isEmpty = true, file, info, ...options }, expected] of CASES) {
    const name = path.join(directory, 'dqlite-node-id');
    rmSync(name, { force: true });
    if (file !== undefined) writeFileSync(name, file);
    const idFile = await IdFile.open(nodejsHost().files, directory);
    const begin = (): StartMode =>
      startModeOf(
        { address: 'a:1', directory, ...options },
        isEmpty,
        idFile,
        info === undefined ? undefined : { id: info },
      );
    if (typeof expected === 'string') assert.equal(begin(), expected, JSON.stringify(file));
    else assert.throws(begin, { code: 'CONFIGURATION', message: expected });
  }
});

const VOTERS = [5n, 6n, 7n].map(id => ({ id, address: `n${id}:1`, role: 'voter' }) as const);

test('the error for a changed node address explains how to keep the data', async t => {
  const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-identity-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const recover = `dqlite-node recover --dir ${directory} --member 5,new:1,voter`;
  const hintFor = async (file: string | undefined, options: Partial<NodeOptions>, members: number): Promise<string> => {
    const name = path.join(directory, 'dqlite-node-id');
    rmSync(name, { force: true });
    if (file !== undefined) writeFileSync(name, file);
    const idFile = await IdFile.open(nodejsHost().files, directory);
    try {
      storedIdentity({ address: 'new:1', directory, ...options }, idFile, undefined, {
        servers: VOTERS.slice(0, members),
      });
    } catch (error) {
      return (error as DqliteError).hint!;
    }
    return 'it starts';
  };
  for (const file of ['5 n5:1\n', undefined]) assert.ok((await hintFor(file, {}, 1)).includes(recover), file);
  assert.ok((await hintFor(undefined, { id: 5n }, 1)).includes(recover));
  assert.match(
    await hintFor('5 n5:1\n', {}, 3),
    /start it with the option join .* without the option id\. Its data is preserved/,
  );
  assert.match(
    await hintFor('5 n5:1\n', { id: 5n, join: ['n6:1'] }, 3),
    /without the option id\. Its data is preserved/,
  );
  const alone = await hintFor('5 n5:1\n', { join: ['n6:1'] }, 2);
  assert.ok(
    alone.startsWith(
      'the other members cannot accept the address change: start this node with the option address set to n5:1',
    ) && alone.includes(recover),
  );
  assert.match(await hintFor('5 n5:1\n', { id: 6n }, 3), /omit the option id:/);
  assert.match(
    await hintFor(undefined, {}, 3),
    /start the node with the option id and the option address of the member/,
  );
});

test('warns if the startup options could later bootstrap a second cluster', () => {
  const warnings = (options: Partial<NodeOptions>, ids: readonly bigint[]): object[] => {
    const lines: object[] = [];
    const logger = { ...silentLogger, warn: (fields: object) => void lines.push(fields) };
    const servers = ids.map(id => ({ id, address: `n${id}:1`, role: 'voter' }) as const);
    warnOfSecondCluster({ address: 'n1:1', directory: 'unused', ...options }, { servers }, logger);
    return lines;
  };
  assert.deepEqual(warnings({ id: 1n }, [1n, 2n]), [{ join: 'n1:1,n2:1' }]);
  assert.deepEqual(warnings({ id: 2n, join: ['n1:1'] }, [1n, 2n]), [{ join: 'n1:1,n2:1' }]);
  assert.deepEqual(warnings({ id: 1n }, [1n]), []);
  assert.deepEqual(warnings({ id: 2n }, [1n, 2n]), [], 'it refuses to start on an empty directory');
  assert.deepEqual(warnings({ id: 1n, join: ['n2:1'] }, [1n, 2n]), []);
});
