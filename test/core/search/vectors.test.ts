/** The vector functions, through the client. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { sql, type Client, type Parameter } from '../../../src/client/index.ts';
import { WasmInstance } from '../../../src/core/sqlite/internals/instance.ts';
import { createKernel } from '../../../src/core/sqlite/search/vector-kernel.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';

const start = async (t: TestContext): Promise<Client> => (await TestCluster.start(t, 1)).client('app');

const valueOf = async (db: Client, expression: string, ...values: Parameter[]): Promise<unknown> =>
  (await db.query<{ v: unknown }>(`SELECT ${expression} AS v`, values))[0]!.v;

const dot = (a: Float32Array, b: Float32Array): number => a.reduce((sum, x, i) => sum + x * b[i]!, 0);

test('the kernel computes distances of any dimension without the fallback', () => {
  const instance = new WasmInstance();
  const [cos, l2] = (['cos', 'l2'] as const).map(metric => createKernel(instance, metric, () => assert.fail())!);
  const elements = Float32Array.from({ length: 2000 }, (_, i) => ((i * i) % 17) - 8.5);
  const first = instance.allocateBytes(Uint8Array.of(0, ...new Uint8Array(elements.buffer))) + 1;
  for (const length of [1, 2, 3, 4, 7, 8, 9, 15, 16, 17, 768, 999]) {
    const [a, b] = [elements.subarray(0, length), elements.subarray(1000, 1000 + length)];
    assert.equal(cos!.distance(first, first + 4000, 4 * length), 1 - dot(a, b) / Math.sqrt(dot(a, a) * dot(b, b)));
    assert.equal(l2!.distance(first, first + 4000, 4 * length), Math.sqrt(dot(a, a) - 2 * dot(a, b) + dot(b, b)));
  }
});

test('ranks BLOBs and text by a Float32Array or text, also in a live query', async t => {
  const db = await start(t);
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v F32_BLOB(2))');
  await db.exec("INSERT INTO t (v) VALUES (?), ('[1,1]'), (vector('[0,1]')), ('[-1,0.5]'), (NULL)", [
    Float32Array.of(9, 1, 0, 9).subarray(1, 3),
  ]);
  const ranking = (target: Parameter) =>
    sql`SELECT group_concat(id ORDER BY vector_distance_cos(v, ${target})) AS ids FROM t WHERE v IS NOT NULL`;
  for (const [x, ids] of [
    [1, '1,2,3,4'],
    [-1, '4,3,2,1'],
  ] as const) {
    for (const target of [Float32Array.of(x, 0), `[${x},0]`]) {
      assert.deepEqual(await db.sql`${ranking(target)}`, [{ ids }]);
      const live = db.sql`${ranking(target)}`.live()[Symbol.asyncIterator]();
      assert.deepEqual((await live.next()).value, [{ ids }]);
      await live.return?.();
    }
  }
  assert.equal(await valueOf(db, 'vector_extract(vector32(NULL))'), null);
});

test('computes distances whose squares do not fit in float32', async t => {
  const db = await start(t);
  for (const scale of [2 ** -100, 1, 2 ** 100]) {
    const [a, b] = [Float32Array.of(3 * scale, 4 * scale), Float32Array.of(3 * scale, 0)];
    assert.equal(await valueOf(db, 'vector_distance_cos(?, ?)', a, b), 0.4);
    assert.equal(await valueOf(db, 'vector_distance_l2(?, ?)', a, b), 4 * scale);
    assert.equal(await valueOf(db, 'vector_distance_cos(?1, ?1) + vector_distance_l2(?1, ?1)', a), 0);
  }
});

test('rejects invalid vectors instead of ranking them', async t => {
  const db = await start(t);
  const cases = {
    NULL: /IS NOT NULL/,
    '1234': /a number is not a vector/,
    "x'0000c07f'": /element 1 of a vector is NaN/,
    "x'0000807f'": /is Infinity/,
    "'[1e50]'": /is Infinity/,
    "'[1,]'": /element 2 of a vector is not a number/,
    "'abcd'": /must be an array/,
    "x'0000803f0000'": /6 bytes is not a float32 vector/,
    "x'000000000000f03f02'": /float64 vectors are not supported/,
    "CAST(printf('%.*c', 262148, 'A') AS BLOB)": /at most 65536 dimensions/,
    "printf('[%.*c]', 65536, ',')": /at most 65536 dimensions/,
    "printf('[%.*c]', 5000000, ' ')": /at most 4194304 bytes/,
    "vector8('[1]')": /only float32/,
    "(SELECT id FROM vector_top_k('i', '[1]', 3))": /ORDER BY vector_distance_cos/,
  };
  for (const name of ['vector_distance_cos', 'vector_distance_l2']) {
    for (const [bad, error] of Object.entries(cases))
      for (const pair of [`${bad}, vector('[1]')`, `vector('[1]'), ${bad}`, `${bad}, ${bad}`])
        await assert.rejects(valueOf(db, `${name}(${pair})`), error, pair);
    await assert.rejects(valueOf(db, `${name}(vector('[1]'), vector('[1,2]'))`), /1 and 2 dimensions/);
  }
  await assert.rejects(valueOf(db, "vector_distance_cos(zeroblob(4), vector('[1]'))"), /argument 1 is a zero vector/);
  await assert.rejects(db.exec('CREATE VIRTUAL TABLE v USING vec0(a float[3])'), /ORDER BY vector_distance_cos/);
  await assert.rejects(valueOf(db, "vector('[1e50]')"), /is Infinity/);
  await assert.rejects(valueOf(db, '?', Float32Array.of(NaN)), /parameter 1 is a vector with a NaN/);
});
