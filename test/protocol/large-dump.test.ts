import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DumpReader } from '../../src/client/admin/dump.ts';
import { ByteWriter } from '../../src/base/lib/bytes.ts';
import { DumpStream } from '../../src/core/server/dump.ts';

test('a client accepts the size of a dump below, at and above 32 GiB', async () => {
  for (const size of [2 ** 35 - 4096, 2 ** 35, 2 ** 40]) {
    const writer = new ByteWriter();
    const pages = function* (): Generator<Uint8Array> {
      for (;;) yield new Uint8Array(4096);
    };
    DumpStream.of({ name: Buffer.from('a'), size, pages, release() {} }).fill(writer, 8192);
    const dump = await DumpReader.begin(
      {
        address: 'test',
        call: () => Promise.resolve({ kind: 'empty' }),
        streamResponse: (_request, receiver) => receiver.received(writer.copy()),
        pause() {},
        resume() {},
      },
      'a',
    );
    assert.deepEqual(await dump.nextFile(), { name: 'a', size });
  }
});
