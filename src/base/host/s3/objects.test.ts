import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import dns from 'node:dns';
import { once } from 'node:events';
import { createServer, type AddressInfo, type Socket } from 'node:net';
import { test, type TestContext } from 'node:test';
import { FakeS3, hastyClock, listing, s3Error, type Reply } from '../../../../test/support/archive/fake-s3.ts';
import { resolveS3Address } from './address.ts';
import { signedRequest } from './client.ts';
import { S3ObjectStore } from './objects.ts';

const keys = { id: 'id', secret: 'secret' };
const TRUNCATED = '<IsTruncated>true</IsTruncated>';
const token = (text: string): string => `<NextContinuationToken>${text}</NextContinuationToken>`;

/** The server sends these replies in turn, and repeats the last one. */
async function bucket(t: TestContext, ...replies: Reply[]): Promise<[S3ObjectStore, FakeS3]> {
  const s3 = await FakeS3.start(t);
  s3.intercept = () => replies[Math.min(s3.seen.length, replies.length) - 1];
  return [new S3ObjectStore({ url: 's3://bucket', endpoint: s3.endpoint, keys }, hastyClock()), s3];
}

test('reads every page of a paginated listing', async t => {
  for (const [replies, asked] of [
    [
      [listing(['a'], TRUNCATED + token('x&amp;+=')), listing([], TRUNCATED + token('y')), listing(['b'])],
      ['', 'x&+=', 'y'],
    ],
    [
      [listing(['a'], TRUNCATED), listing(['b'])],
      ['', 'a'],
    ],
    [
      [listing(['a'], TRUNCATED + token('')), listing(['b'])],
      ['', 'a'],
    ],
    [
      [listing(['b'], token('x')), listing(['a'])],
      ['', 'x'],
    ],
    [[listing(['a', 'b'], `<IsTruncated>false</IsTruncated>${token('x')}`)], ['']],
    [[listing(['a', 'b'], token(''))], ['']],
    [[listing(['%61', 'b'], '<EncodingType>url</EncodingType>')], ['']],
    [
      [[200, '<ListBucketResult><Contents><Key>a</Key></Contents>'], listing(['a', 'b'])],
      ['', ''],
    ],
  ] as [Reply[], string[]][]) {
    const [objects, s3] = await bucket(t, ...replies);
    assert.deepEqual(
      (await objects.list('')).map(({ name }) => name),
      ['a', 'b'],
    );
    const positions = s3.seen.map(
      ({ url: { searchParams: query } }) => query.get('continuation-token') ?? query.get('start-after') ?? '',
    );
    assert.deepEqual(positions, asked);
  }
});

test('rejects a listing that is incomplete or never ends', async t => {
  for (const [reply, message] of [
    [[200, '<ListBucketResult><Contents><Key>f/a</Key></Contents>'], /the listing is incomplete/],
    [listing(['f/a'], TRUNCATED), /truncated, and the server did not return the next page/],
    [listing(['f/a'], TRUNCATED + token('same')), /truncated, and the server did not return the next page/],
    [listing(['other/a']), /the listing of f\/ contains the unexpected key other\/a/],
    [[200, '<html>Sign in</html>'], /could not be listed/],
    [s3Error(200, 'InternalError'), /InternalError/],
  ] as [Reply, RegExp][]) {
    await assert.rejects((await bucket(t, reply))[0].list('f/'), { code: 'IO', message });
  }
});

test('falls back to a listing to check whether an object is missing if the server denies the read', async t => {
  const denied = s3Error(403, 'AccessDenied');
  for (const found of [[], ['f/a.json']]) {
    const [objects, s3] = await bucket(t, denied, listing(found));
    assert.equal(await objects.read('f/a'), undefined);
    assert.equal(s3.seen[1]!.url.searchParams.get('prefix'), 'f/a');
  }
  for (const reply of [listing(['f/a']), listing([], TRUNCATED + token('x')), denied]) {
    await assert.rejects((await bucket(t, denied, reply, denied))[0].read('f/a'), /AccessDenied/);
  }
});

test("does not mistake a proxy's HTML page for a missing object or a successful upload", async t => {
  const [absent] = await bucket(t, [404, '404 page not found']);
  await assert.rejects(absent.read('a'), { hint: /not an S3 response/ });
  await assert.rejects(absent.remove(['a']), /could not be removed/);
  await assert.rejects((await bucket(t, s3Error(404, 'NoSuchBucket')))[0].remove(['a', 'b']), /NoSuchBucket/);
  await assert.rejects(
    (await bucket(t, [200, '<!DOCTYPE html>']))[0].write('a', Buffer.from('x')),
    /could not be written/,
  );
  const [shifted] = await bucket(t, [206, 'abc', { 'content-range': 'bytes 0-2/10' }]);
  await assert.rejects(shifted.read('a', { offset: 4, size: 3 }), /sent 3 bytes at offset 0/);
});

test('retries transient errors only, and follows no redirect', async t => {
  for (const reply of [
    s3Error(400, 'RequestTimeout'),
    s3Error(409, 'OperationAborted'),
    s3Error(503, 'SlowDown'),
    [429] as const,
  ]) {
    const [objects, s3] = await bucket(t, reply, [200]);
    await objects.write('a', Buffer.from('x'));
    assert.equal(s3.seen.length, 2);
  }
  const elsewhere = await FakeS3.start(t);
  for (const [reply, hint, listings = 0] of [
    [s3Error(403, 'AccessDenied'), /make sure that they have permission to list/, 1],
    [s3Error(403, 'InvalidObjectState'), /lifecycle rule/],
    [
      [307, '', { location: elsewhere.endpoint, 'x-amz-bucket-region': 'eu-west-1' }],
      /in region eu-west-1, not us-east-1/,
    ],
  ] as [Reply, RegExp, number?][]) {
    const [objects, s3] = await bucket(t, reply);
    await assert.rejects(objects.read('a'), { hint });
    assert.deepEqual([s3.seen.length, elsewhere.seen.length], [1 + listings, 0]);
  }
});

test('sends checksums with each body, and signs no Content-Length', async t => {
  const [objects, s3] = await bucket(t);
  const content = randomBytes(600_000);
  await objects.write('a', content);
  await objects.list('');
  const [put, list] = s3.seen.map(({ headers }) => headers);
  assert.equal(put!['content-md5'], createHash('md5').update(content).digest('base64'));
  assert.equal(put!['x-amz-content-sha256'], createHash('sha256').update(content).digest('hex'));
  assert.match(put!.authorization!, /SignedHeaders=content-md5;host;x-amz-content-sha256;x-amz-date,/);
  assert.deepEqual([put!['content-length'], list!['content-length']], ['600000', undefined]);
});

test('points to the endpoint if a listing fails with NoSuchKey', async t => {
  const [objects] = await bucket(t, s3Error(404, 'NoSuchKey'));
  await assert.rejects(objects.list(''), { hint: /endpoint includes the bucket's name/ });
  await assert.rejects(objects.write('a', new Uint8Array(1)), { hint: undefined });
});

/** Nothing is sent. */
function urlOf(location: Parameters<typeof resolveS3Address>[0]): string {
  const address = resolveS3Address(location);
  const { origin, path, headers } = signedRequest(address, { method: 'GET', key: `${address.prefix}x` }, {}, keys);
  assert.equal(headers['Host'], origin.host);
  return origin.origin + path;
}

test('chooses the host and path of a request', () => {
  const endpoint = 'https://s3.example:9000/base/';
  for (const [location, expected] of [
    [{ url: 's3://bucket' }, 'https://bucket.s3.us-east-1.amazonaws.com/x'],
    [{ url: 's3://bucket/a/', region: 'cn-north-1' }, 'https://bucket.s3.cn-north-1.amazonaws.com.cn/a/x'],
    [{ url: 's3://bucket', region: 'eusc-de-east-1' }, 'https://bucket.s3.eusc-de-east-1.amazonaws.eu/x'],
    [{ url: 's3://my.bucket?region=eu-west-1' }, 'https://s3.eu-west-1.amazonaws.com/my.bucket/x'],
    [{ url: 's3://bucket/a?forcePathStyle=true' }, 'https://s3.us-east-1.amazonaws.com/bucket/a/x'],
    [{ url: 's3://bucket/a', endpoint }, 'https://s3.example:9000/base/bucket/a/x'],
    [{ url: 's3://bucket/a', endpoint, addressing: 'virtual' }, 'https://bucket.s3.example:9000/base/a/x'],
    [{ url: 's3://bucket?addressing=virtual', endpoint: 'https://bucket.example' }, 'https://bucket.example/x'],
    [{ url: 's3://bucket/a?endpoint=http://[::1]:9000' }, 'http://[::1]:9000/bucket/a/x'],
    [{ url: 's3://bucket/a?endpoint=http%3A%2F%2Fother', endpoint }, 'https://s3.example:9000/base/bucket/a/x'],
    [
      { url: "s3://bucket/old(1) a+b!'*%41#ü?", endpoint },
      'https://s3.example:9000/base/bucket/old%281%29%20a%2Bb%21%27%2A%2541%23%C3%BC%3F/x',
    ],
    [{ url: 's3://bucket?prefix=a%3Fb%3Dc', endpoint }, 'https://s3.example:9000/base/bucket/a%3Fb%3Dc/x'],
  ] as const) {
    assert.equal(urlOf(location), expected);
  }
});

test('rejects misleading S3 URLs without including credentials in the error', () => {
  for (const [location, message] of [
    [{ url: 's3://id:hush/hush@bucket/a' }, /^the s3:\/\/ URL contains credentials$/],
    [{ url: 's3://bucket?secretKey=hush' }, /^the s3:\/\/ URL has the unsupported parameter "secretKey"$/],
    [{ url: 's3://bucket', endpoint: 'https://id:hush@s3.example' }, /^the S3 endpoint contains credentials$/],
    [{ url: 's3://s3.example:9000/bucket' }, /has a host name in place of the bucket name/],
    [{ url: 's3://bucket.s3.eusc-de-east-1.amazonaws.eu/a' }, /has a host name in place of the bucket name/],
    [{ url: 's3://bucket.s3.amazonaws.com/a' }, /has a host name in place of the bucket name/],
    [{ url: 's3://bucket--use1-az4--x-s3' }, /directory bucket/],
    [{ url: 's3://bucket?endpoint=s3.example:9000' }, /invalid S3 endpoint/],
    [{ url: 's3://bucket', region: 'EU (Frankfurt)' }, /invalid S3 region/],
    [{ url: 's3://bucket?addressing=dns' }, /invalid S3 addressing/],
    [{ url: 's3://bucket?addressing=virtual', endpoint: 'http://127.0.0.1' }, /not a valid host name/],
  ] as const) {
    assert.throws(() => resolveS3Address(location), { code: 'CONFIGURATION', message });
  }
});

test('close aborts a request that the server never answers', async t => {
  const server = createServer().listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const objects = new S3ObjectStore({ url: 's3://bucket', endpoint, keys }, hastyClock());
  const read = assert.rejects(objects.read('a'), { code: 'CLOSED' });
  const [socket] = (await once(server, 'connection')) as [Socket];
  await objects.close();
  await Promise.all([read, once(socket.resume(), 'end', { signal: AbortSignal.timeout(15_000) })]);
});

test('concurrent requests share one DNS lookup', async t => {
  const s3 = await FakeS3.start(t);
  const lookup = t.mock.method(dns, 'lookup');
  const endpoint = s3.endpoint.replace('127.0.0.1', 'localhost');
  const objects = new S3ObjectStore({ url: 's3://bucket', endpoint, keys }, hastyClock());
  await Promise.all(Array.from({ length: 8 }, () => objects.list('')));
  assert.equal(lookup.mock.callCount(), 1);
});

test('a conditional create retries the error responses that S3 returns to the loser of a race', async t => {
  const taken = s3Error(412, 'PreconditionFailed');
  const [objects, s3] = await bucket(
    t,
    [200],
    s3Error(409, 'ConditionalRequestConflict'),
    s3Error(500, 'InternalError'),
    taken,
  );
  assert.equal(await objects.create('a', Buffer.from('x')), true);
  assert.equal(await objects.create('a', Buffer.from('y')), false);
  assert.deepEqual(
    s3.seen.map(({ headers }) => headers['if-none-match']),
    ['*', '*', '*', '*'],
  );
  const [unsupported] = await bucket(t, s3Error(501, 'NotImplemented'));
  await assert.rejects(unsupported.create('a', Buffer.from('x')), /NotImplemented/);
});
