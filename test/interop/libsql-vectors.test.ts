/** The vector functions return what the `libsql` package returns. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';
import { TestCluster } from '../support/cluster/cluster.ts';
import { ROOT } from '../support/paths.ts';

const PACKAGE = path.join(ROOT, 'test/interop/clients/node_modules/libsql');
const skip = !fs.existsSync(PACKAGE) && 'the clients in test/interop/clients are not installed';

type Libsql = new (file: string) => { prepare(sql: string): { get(): { v: unknown } } };

const literal = (length: number, seed: number): string =>
  `'[${Array.from({ length }, (_, i) => Math.sin(seed * (i + 1))).join()}]'`;

test('vectors have the bytes, text and distances of libSQL', { skip }, async t => {
  const ours = await (await TestCluster.start(t, 1)).client('app');
  const theirs = new (createRequire(import.meta.url)(PACKAGE) as Libsql)(':memory:');
  const both = async (expression: string): Promise<[unknown, unknown]> => {
    const sql = `SELECT ${expression} AS v`;
    return [(await ours.query(sql))[0]!['v'], theirs.prepare(sql).get().v];
  };
  const extremes = "'[1e10,1e-7,123456789,-0,100000,999999.9,0.0001234,0.00001,-3e38]'";
  for (const vector of ["'[]'", "' [ 1 , +2., .5e1 ] '", "x'0000803f01'", extremes, literal(768, 1)]) {
    assert.equal(...(await both(`hex(vector(${vector}))`)));
    assert.equal(...(await both(`vector_extract(vector32(${vector}))`)));
  }
  for (const metric of ['cos', 'l2']) {
    for (const length of [1, 3, 13, 768, 1537]) {
      const [a, b] = await both(
        `vector_distance_${metric}(vector(${literal(length, 1)}), vector(${literal(length, 5)}))`,
      );
      assert.ok(Math.abs(Number(a) / Number(b) - 1) < 1e-5, `${metric} of ${length}: ${String(a)} and ${String(b)}`);
    }
  }
  for (const format of ['64', '16', 'b16', '8', '1bit']) {
    const blob = String(theirs.prepare(`SELECT quote(vector${format}('[1,2,3]')) AS v`).get().v);
    await assert.rejects(ours.query(`SELECT vector_distance_cos(${blob}, ${blob})`), /vectors are not supported/);
  }
});
