import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { test } from 'node:test';
import { nodejsHost } from '../../base/host/index.ts';
import { ByteWriter } from '../../base/lib/bytes.ts';
import { encodeResponse, type WireResponse } from '../../protocol/wire/index.ts';
import { probeShrinking } from './dial.ts';

test('only the DUMP error of C dqlite 1.18.3 and later proves that a server can shrink databases', async t => {
  const cases: [WireResponse | undefined, boolean | undefined][] = [
    [{ kind: 'failure', code: 1002, message: 'database does not exists' }, true],
    [{ kind: 'files', files: [] }, false],
    [{ kind: 'failure', code: 1, message: 'failed to dump database' }, false],
    [undefined, undefined],
  ];
  for (const [response, expected] of cases) {
    const writer = new ByteWriter();
    if (response !== undefined) encodeResponse(writer, response);
    const server = net.createServer(socket =>
      socket.on('error', () => {}).once('data', () => socket.end(writer.copy())),
    );
    t.after(() => server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const { port } = server.address() as net.AddressInfo;
    assert.equal(await probeShrinking(nodejsHost(), `127.0.0.1:${port}`), expected);
  }
});
