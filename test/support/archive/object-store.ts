/** The contract of `ObjectStore`, as checks that every implementation must pass. */

import assert from 'node:assert/strict';
import type { ListOptions, ObjectStore } from '../../../src/base/host/index.ts';

/** More than one page of an S3 listing, and more than one bulk delete. */
const MANY = 1010;
const PARALLEL_WRITES = 101;

/** The contract of `create`, which only a witness needs. */
export async function checkCreate(objects: ObjectStore, races = 5): Promise<void> {
  for (let race = 0; race < races; race++) {
    const name = `race/${race}.x`;
    const created = await Promise.all([0, 1, 2].map(i => objects.create(name, Uint8Array.of(i))));
    assert.equal(created.filter(Boolean).length, 1);
    assert.equal(await objects.create(name, Uint8Array.of(9)), false);
    assert.deepEqual([...(await objects.read(name))!], [created.indexOf(true)]);
  }
}

/** `objects` must be empty. `run` drives a simulation. */
export async function checkObjectStore(
  t: { test(name: string, run: () => Promise<void>): Promise<void> },
  objects: ObjectStore,
  run: (work: Promise<void>) => Promise<void> = work => work,
): Promise<void> {
  const check = (name: string, work: () => Promise<void>): Promise<void> => t.test(name, () => run(work()));
  const names = async (folder: string, options?: ListOptions): Promise<string[]> =>
    (await objects.list(folder, options)).map(({ name }) => name);

  await check('lists one directory level with sizes, starting from any name', async () => {
    for (const name of ['a/1.x', 'a/2-0/1.x', 'a/2-0/2.x', 'a/3-0/deep/1.x', 'a/4.x', 'ab/1.x']) {
      await objects.write(name, Buffer.from(name));
    }
    assert.deepEqual(await objects.list('a/'), [
      { name: '1.x', size: 5 },
      { name: '2-0/', size: 0 },
      { name: '3-0/', size: 0 },
      { name: '4.x', size: 5 },
    ]);
    assert.deepEqual(await names(''), ['a/', 'ab/']);
    assert.deepEqual(await names('a/', { after: '2', limit: 2 }), ['2-0/', '3-0/']);
    assert.deepEqual(await names('a/', { after: '2-0/', limit: 1 }), ['3-0/']);
    assert.deepEqual(await names('a/', { after: '4.x' }), []);
    assert.deepEqual(await names('missing/'), []);
  });

  await check('reads byte ranges, truncated at the end of the object', async () => {
    await objects.write('range/digits.x', Buffer.from('0123456789'));
    const text = async (offset: number, size: number): Promise<string> =>
      Buffer.from((await objects.read('range/digits.x', { offset, size }))!).toString();
    assert.deepEqual(
      [await text(0, 1), await text(3, 4), await text(8, 5), await text(12, 1)],
      ['0', '3456', '89', ''],
    );
    assert.equal(await objects.read('range/missing.x'), undefined);
    assert.equal(await objects.read('range/missing.x', { offset: 0, size: 1 }), undefined);
  });

  await check('lists and removes more objects than fit in one request', async () => {
    const all = Array.from({ length: MANY }, (_, i) => `${String(i).padStart(4, '0')}.x`);
    for (let i = 0; i < MANY; i += PARALLEL_WRITES) {
      await Promise.all(all.slice(i, i + PARALLEL_WRITES).map(name => objects.write(`many/${name}`, Buffer.from('x'))));
    }
    assert.deepEqual(await names('many/'), all);
    assert.deepEqual(await names('many/', { after: all[1], limit: 1005 }), all.slice(2, 1007));
    assert.deepEqual(await names('many/', { after: '05', limit: 3 }), all.slice(500, 503));
    await objects.remove([...all.slice(1), 'missing.x'].map(name => `many/${name}`));
    assert.deepEqual(await names('many/'), all.slice(0, 1));
  });
}
