/** An archive in a real server with the protocol of S3: SeaweedFS. Also what wrong keys and a missing bucket say. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { nodeHost } from '../../src/host/index.ts';
import { DqliteError } from '../../src/lib/errors.ts';
import { tryArchive } from '../support/archive.ts';
import { Child } from '../support/child.ts';
import { checkObjectStore } from '../support/object-store.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const KEYS = { id: 'test-key', secret: 'test-secret' };
const READY_MS = 60_000;

test('an archive in S3', async t => {
  const folder = temporaryDirectory(t);
  const config = path.join(folder, 's3.json');
  const credentials = [{ accessKey: KEYS.id, secretKey: KEYS.secret }];
  writeFileSync(config, JSON.stringify({ identities: [{ name: 'test', credentials, actions: ['Admin'] }] }));
  const ports = new Map<string, number>();
  for (const name of ['master', 'volume', 'filer', 's3']) {
    ports.set(name, await freePort());
    ports.set(`${name}.grpc`, await freePort());
  }
  const options = [...ports].map(([name, port]) =>
    name.endsWith('.grpc') ? `-${name.replace('.grpc', '.port.grpc')}=${port}` : `-${name}.port=${port}`,
  );
  const fixed = [
    '-ip=127.0.0.1',
    '-ip.bind=127.0.0.1',
    '-filer',
    '-s3',
    '-s3.port.iceberg=0',
    '-master.telemetry=false',
  ];
  const child = new Child(t, 'weed', ['server', `-dir=${folder}`, `-s3.config=${config}`, ...fixed, ...options]);
  const endpoint = `http://127.0.0.1:${ports.get('s3')}`;
  await until(async () => child.hasExited || (await answers(endpoint)), 'SeaweedFS', READY_MS);
  assert.equal(child.hasExited, false, child.stderr);

  const env = { AWS_ACCESS_KEY_ID: KEYS.id, AWS_SECRET_ACCESS_KEY: KEYS.secret };
  const created = await nodeHost().objectsAt({ url: 's3://archives/team', endpoint, keys: KEYS });
  await created.write('first/object.x', Buffer.from('content'));
  await checkObjectStore(t, await nodeHost().objectsAt({ url: 's3://archives/contract', endpoint, keys: KEYS }));
  await tryArchive(t, 's3://archives/team', { args: ['--s3-endpoint', endpoint], env });

  await t.test('wrong keys and a wrong bucket are named', async () => {
    const message = async (url: string, keys: typeof KEYS): Promise<string> => {
      const objects = await nodeHost().objectsAt({ url, endpoint, keys });
      const error = await objects.list('').then(
        () => undefined,
        (reason: unknown) => reason,
      );
      assert.ok(error instanceof DqliteError);
      return `${error.message}; ${error.hint}`;
    };
    assert.match(
      await message('s3://archives', { ...KEYS, secret: 'no' }),
      /SignatureDoesNotMatch.*the secret key is wrong/,
    );
    assert.match(
      await message('s3://archives', { ...KEYS, id: 'no' }),
      /InvalidAccessKeyId.*does not know this access key/,
    );
    assert.match(await message('s3://nowhere', KEYS), /NoSuchBucket.*create the bucket/);
  });
});

async function answers(url: string): Promise<boolean> {
  try {
    return (await fetch(url)).status > 0;
  } catch {
    return false;
  }
}
