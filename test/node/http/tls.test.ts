/** HTTPS with a dedicated certificate, client certificates, and certificate rotation while the node runs. */

import assert from 'node:assert/strict';
import https from 'node:https';
import { test } from 'node:test';
import { clientIdOfCertificate } from '../../../src/base/host/index.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import { certificate, type Pair } from '../../support/http/certificate.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { TestNode } from '../../support/cluster/node.ts';

test("clients verify the node's certificate and authenticate with a token or a client certificate", async t => {
  const directory = temporaryDirectory(t);
  const [first, second, client] = ['first', 'second', 'client'].map(name => certificate(directory, name));
  const http = { address: '127.0.0.1:0', ...first!, clientCa: client!.cert, tokens: ['correct-horse-battery'] };
  const node = await TestNode.start({ http });
  t.after(() => node.close());
  const port = node.node.httpAddress!.split(':')[1];
  const statusOf = (ca: Pair, options: https.RequestOptions = {}): Promise<number | undefined> =>
    new Promise((resolve, reject) => {
      const url = `https://localhost:${port}/status`;
      const request = https.get(url, { ca: ca.cert, agent: false, ...options }, response => {
        response.resume();
        resolve(response.statusCode);
      });
      request.on('error', reject);
    });
  assert.equal(await statusOf(first!), 401);
  assert.equal(await statusOf(first!, { headers: { authorization: 'Bearer correct-horse-battery' } }), 200);
  assert.equal(await statusOf(first!, client), 200);
  assert.equal(await statusOf(first!, second), 401);
  const from = (origin: string): https.RequestOptions => ({ ...client, headers: { origin } });
  assert.equal(await statusOf(first!, from(`https://localhost:${port}`)), 200);
  assert.equal(
    await statusOf(first!, from('https://example.com')),
    401,
    'a browser shows its certificate for every page',
  );
  const { permissions: rights } = node.engine;
  const users: string[] = [];
  rights.check = user => void users.push(user);
  assert.equal(await statusOf(first!, { ...client, path: '/app/file' }), 404);
  assert.deepEqual(users, [clientIdOfCertificate(client!.cert)], 'rights are those of the certificate');
  await assert.rejects(statusOf(second!), /self-signed|self signed/);

  // An agent resumes the TLS session of its last connection. That proves nothing about a client without a certificate.
  const agent = new https.Agent();
  for (let i = 0; i < 3; i++) assert.equal(await statusOf(first!, { agent }), 401);

  node.node.renewHttp({ ...http, ...second!, tokens: ['another-token-0123456789'] });
  assert.equal(await statusOf(second!, { headers: { authorization: 'Bearer correct-horse-battery' } }), 401);
  assert.equal(await statusOf(second!, { headers: { authorization: 'Bearer another-token-0123456789' } }), 200);
  assert.throws(() => node.node.renewHttp({ ...http, key: second!.key }), DqliteError);
  assert.equal(await statusOf(second!, client), 200);
});

test('rejects an HTTP endpoint that would be open to the network without authentication', async () => {
  await assert.rejects(
    TestNode.start({ http: { address: '0.0.0.0:0' } }),
    (error: unknown) => error instanceof DqliteError && error.hint?.includes('the option http.tokens') === true,
  );
});
