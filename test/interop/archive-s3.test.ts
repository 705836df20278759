/**
 * Archives in real S3 servers: SeaweedFS, and Garage, which checks signatures more strictly, also behind Traefik as a
 * reverse proxy. `weed`, `garage` and `traefik` must be on the PATH. All three are on conda-forge.
 *
 * The tests in `src/base/host/s3` cover malformed responses, credentials and STS against a mock.
 */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test, type TestContext } from 'node:test';
import { nodejsHost, type ObjectStore } from '../../src/base/host/index.ts';
import { resolveS3Address } from '../../src/base/host/s3/address.ts';
import { signedRequest, type S3Request } from '../../src/base/host/s3/client.ts';
import { sendHttpRequest } from '../../src/base/host/s3/http.ts';
import { tryArchive } from '../support/archive/accident.ts';
import { checkObjectStore } from '../support/archive/object-store.ts';
import { freePort } from '../support/ports.ts';
import {
  behindTraefik,
  BUCKET,
  GARAGE_DOMAIN,
  startGarage,
  startSeaweedFs,
  type S3Server,
} from '../support/archive/s3-servers.ts';

const open = (server: S3Server, path: string): Promise<ObjectStore> =>
  nodejsHost().objectsAt({ ...server, url: `s3://${path}` });
const environmentOf = ({ keys }: S3Server): NodeJS.ProcessEnv => ({
  AWS_ACCESS_KEY_ID: keys.id,
  AWS_SECRET_ACCESS_KEY: keys.secret,
});

async function assertWorks(objects: ObjectStore): Promise<void> {
  const names = ['a.x', 'b.x', 'c.x'];
  for (const name of names) await objects.write(name, Buffer.from(name));
  assert.deepEqual(
    (await objects.list('', { after: 'a.x' })).map(({ name }) => name),
    names.slice(1),
    objects.name,
  );
  assert.equal(String(await objects.read('a.x')), 'a.x');
  await objects.remove(names.slice(0, 1));
  await objects.remove(names.slice(1));
  assert.deepEqual([await objects.list(''), await objects.read('a.x')], [[], undefined]);
}

async function checkServer(t: TestContext, server: S3Server, folder: string): Promise<void> {
  await t.test('the S3 store supports object paths with special characters', async () => {
    for (const path of ['old(1)', 'a b+c&ü', "it's*!~=,@$", '<a>'])
      await assertWorks(await open(server, `${BUCKET}/${folder}/${path}`));
  });
  await checkObjectStore(t, await open(server, `${BUCKET}/${folder}/contract`));
}

/** Sends a request that the product never makes. `host`: the name in the Host header. The connection goes to the server. */
async function request(server: S3Server, url: string, what: S3Request, host?: string): Promise<[number, string]> {
  const address = resolveS3Address(
    host === undefined ? { ...server, url } : { url, endpoint: `http://${host}`, addressing: 'virtual' },
  );
  const hash = (name: string): Buffer =>
    createHash(name)
      .update(what.body ?? '')
      .digest();
  const digests = {
    'Content-MD5': hash('md5').toString('base64'),
    'X-Amz-Content-Sha256': hash('sha256').toString('hex'),
  };
  const { status, body } = await sendHttpRequest({
    ...signedRequest(address, what, digests, server.keys),
    origin: new URL(server.endpoint),
  });
  return [status, String(body)];
}

test('archiving works with SeaweedFS', async t => {
  const server = await startSeaweedFs(t);
  await checkServer(t, server, 'direct');
  await tryArchive(t, `s3://${BUCKET}/team`, { args: ['--s3-endpoint', server.endpoint], env: environmentOf(server) });

  await t.test('a bucket with Object Lock keeps the versions of removed objects', async () => {
    const ask = (what: S3Request): Promise<[number, string]> => request(server, 's3://locked', what);
    const rule = '<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>';
    const body = Buffer.from(
      `<ObjectLockConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><ObjectLockEnabled>Enabled</ObjectLockEnabled>${rule}</ObjectLockConfiguration>`,
    );
    assert.deepEqual(await ask({ method: 'PUT', headers: { 'x-amz-bucket-object-lock-enabled': 'true' } }), [200, '']);
    assert.deepEqual(await ask({ method: 'PUT', query: { 'object-lock': '' }, body }), [200, '']);
    await assertWorks(await open(server, 'locked/team'));
    const [, versions] = await ask({ method: 'GET', query: { versions: '' } });
    assert.deepEqual([versions.match(/<Version>/g)?.length, versions.match(/<DeleteMarker>/g)?.length], [3, 3]);
  });

  await t.test('S3 errors distinguish wrong credentials from a wrong bucket', async () => {
    const list = async (path: string, keys = {}): Promise<unknown> =>
      (await open({ ...server, keys: { ...server.keys, ...keys } }, path)).list('');
    await assert.rejects(list(BUCKET, { secret: 'no' }), {
      message: /SignatureDoesNotMatch/,
      hint: /the secret key is wrong/,
    });
    await assert.rejects(list(BUCKET, { id: 'no' }), {
      message: /InvalidAccessKeyId/,
      hint: /does not recognize this access key/,
    });
    await assert.rejects(list('nowhere'), { message: /NoSuchBucket/, hint: /create the bucket/ });
  });
});

test('archiving works with Garage', async t => {
  const server = await startGarage(t);
  await checkServer(t, server, 'direct');

  await t.test('the S3 server accepts the signature of a virtual-hosted-style request', async () => {
    const put: S3Request = { method: 'PUT', key: 'virtual/old(1).x', body: Buffer.from('content') };
    assert.deepEqual(await request(server, `s3://${BUCKET}`, put, GARAGE_DOMAIN), [200, '']);
    const list: S3Request = { method: 'GET', query: { 'list-type': '2', prefix: 'virtual/' } };
    assert.match((await request(server, `s3://${BUCKET}`, list, GARAGE_DOMAIN))[1], /<Key>virtual\/old\(1\).x</);
  });

  await t.test('archiving works behind Traefik, with the endpoint in the URL', async t => {
    const proxy = await behindTraefik(t, server);
    await checkServer(t, proxy, 'proxied');
    // If the URL were ignored, requests would go to this endpoint, which has no server.
    const env = { ...environmentOf(server), AWS_ENDPOINT_URL_S3: `http://127.0.0.1:${await freePort()}` };
    await tryArchive(t, `s3://${BUCKET}/team?endpoint=${proxy.endpoint}`, { env });
  });
});
