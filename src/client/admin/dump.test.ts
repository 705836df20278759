import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteWriter } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { encodeResponse, writeFailure, type DumpedFile } from '../../protocol/wire/index.ts';
import { DumpReader, type DumpConnection } from './dump.ts';

/** A server that answers DUMP with some bytes, `step` at a time, and then closes the connection. */
function server(reply: Uint8Array, step: number): DumpConnection {
  return {
    address: 'test',
    call: () => Promise.resolve({ kind: 'empty' }),
    streamResponse(_request, receiver) {
      for (let offset = 0; offset < reply.length; offset += step) {
        setImmediate(() => receiver.received(reply.slice(offset, offset + step)));
      }
      setImmediate(() => receiver.broken(new DqliteError('CONNECTION', 'lost')));
    },
    pause() {},
    resume() {},
  };
}

async function filesOf(reply: Uint8Array, step: number): Promise<[name: string, content: string][]> {
  const dump = await DumpReader.begin(server(reply, step), 'x');
  const files: [string, string][] = [];
  for (let file = await dump.nextFile(); file !== undefined; file = await dump.nextFile()) {
    const pieces: Uint8Array[] = [];
    for (let left = file.size; left > 0; left -= pieces.at(-1)!.length) pieces.push(await dump.read(left));
    files.push([file.name, Buffer.concat(pieces).toString()]);
  }
  return files;
}

function dumpOf(...files: readonly (readonly [name: string, content: string])[]): Uint8Array {
  const writer = new ByteWriter();
  const list: DumpedFile[] = files.map(([name, content]) => ({
    name: Buffer.from(name),
    content: Buffer.from(content),
  }));
  encodeResponse(writer, { kind: 'files', files: list });
  return writer.copy();
}

test('parses a dump as it streams in, in chunks of any size', async () => {
  const files: [string, string][] = [
    ['database', 'a page, or sixteen'.padEnd(24, '.')],
    ['database-wal', ''],
  ];
  for (const step of [1, 7, 8, 1000]) assert.deepEqual(await filesOf(dumpOf(...files), step), files);
});

test('rejects a truncated dump, a dump with wrong sizes, and an error response', async () => {
  const whole = dumpOf(['name', '12345678'], ['name-wal', '']);
  await assert.rejects(filesOf(whole.subarray(0, -8), 8), { code: 'CONNECTION' });
  for (const position of [4, 8, 16, 24]) {
    const wrong = whole.slice();
    wrong.fill(0xee, position, position + 8);
    await assert.rejects(filesOf(wrong, 8), (error: DqliteError) => ['PROTOCOL', 'CONNECTION'].includes(error.code));
  }
  const rejection = new ByteWriter();
  writeFailure(rejection, 1002, 'database does not exists');
  await assert.rejects(filesOf(rejection.copy(), 3), { sqliteCode: 1002 });
});
