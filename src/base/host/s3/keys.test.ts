import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeEach, test, type TestContext } from 'node:test';
import { FakeS3, hastyClock, s3Error, type Reply } from '../../../../test/support/archive/fake-s3.ts';
import { temporaryDirectory } from '../../../../test/support/temporary.ts';
import { until } from '../../../../test/support/wait.ts';
import { selectKeySource, s3LocationOf, webIdentityOf, type S3Options } from './keys.ts';
import { S3ObjectStore } from './objects.ts';

const MINUTE_MS = 60_000;

beforeEach(() => {
  for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) delete process.env[name];
});

function fileWith(t: TestContext, content: string | Buffer): string {
  const file = path.join(temporaryDirectory(t), 'file');
  writeFileSync(file, content);
  return file;
}

const profile = (name: string, id: string, more = ''): string =>
  `[${name}]\naws_access_key_id = ${id}\naws_secret_access_key = ${id}/s=\n${more}\n`;

test('reads credentials files as Amazon and other tools write them', t => {
  for (const content of [
    'ID\nID/s=\n',
    Buffer.from('\ufeff"ID"\r\n\r\nID/s= # the secret\r\n', 'utf16le'),
    profile('work', 'OTHER') + profile('default', 'ID', '; a comment'),
    profile('default', 'ID') + profile('short', 'OTHER', 'aws_session_token = token'),
    `[default]\nregion = eu-west-1\n${profile('profile work', 'ID')}`,
    'AWSAccessKeyId=ID\r\nAWSSecretKey=ID/s=',
    'User name,Password,Access key ID,Secret access key\nada,,ID,ID/s=\n,,,\n',
    '"Access key ID";"Secret access key"\n"ID";"ID/s="\n',
    'export LITESTREAM_ACCESS_KEY_ID="ID"\nexport LITESTREAM_SECRET_ACCESS_KEY=ID/s=\n',
    '$Env:AWS_ACCESS_KEY_ID="ID"\n$Env:AWS_SECRET_ACCESS_KEY="ID/s="\n',
    'access-key-id: ID\nsecret-access-key: ID/s=\n',
    '{\n "AccessKey": { "UserName": "ada", "AccessKeyId": "ID", "SecretAccessKey": "ID\\/s=" }\n}',
  ]) {
    assert.deepEqual(
      selectKeySource(fileWith(t, content)).keys(),
      { id: 'ID', secret: 'ID/s=', session: undefined },
      String(content),
    );
  }
  const file = fileWith(t, profile('default', 'ID') + profile('short', 'OTHER', 'aws_session_token = token'));
  process.env['AWS_PROFILE'] = 'short';
  assert.deepEqual(selectKeySource(file).keys(), { id: 'OTHER', secret: 'OTHER/s=', session: 'token' });
  assert.equal(selectKeySource(file, 'default').keys().id, 'ID');
  assert.throws(() => selectKeySource(file, 'long').keys(), {
    message: /has no profile "long"/,
    hint: /default, short/,
  });
});

test("reads the session token of a role's credentials, and rejects a temporary key without one", t => {
  const sessionIn = (content: string): string | undefined => selectKeySource(fileWith(t, content)).keys().session;
  const role = { AccessKeyId: 'ASIAMADEUPMADEUP0000', SecretAccessKey: 'secret' };
  assert.equal(sessionIn(JSON.stringify({ ...role, Token: 'role' })), 'role');
  assert.equal(sessionIn(JSON.stringify({ ...role, Token: 'other', SessionToken: 'session' })), 'session');
  assert.equal(sessionIn('AWS_ACCESS_KEY_ID=ASIAPACIFIC\nAWS_SECRET_ACCESS_KEY=secret\nToken=other\n'), undefined);
  const Vault = { Token: 'other' };
  assert.equal(sessionIn(JSON.stringify({ Vault, S3: { ...role, Token: 'role' } })), 'role');
  assert.equal(sessionIn(JSON.stringify({ Vault, S3: { ...role, AccessKeyId: 'AKIA' } })), undefined);
  assert.throws(() => sessionIn(JSON.stringify(role)), { code: 'CONFIGURATION', message: /has no session token/ });
});

test('rejects a file without exactly one pair of keys, and never quotes it', t => {
  for (const content of [
    'hush\n',
    'AWS_ACCESS_KEY_ID=\nAWS_SECRET_ACCESS_KEY=hush\n',
    '```json\n{"AccessKeyId":"hush"}\n```',
    'USER=hush\nPASSWORD=hush\n',
    '[default]\naws_access_key_id = hush\n[other]\naws_secret_access_key = hush\n',
    'Access key ID,Secret access key\nhush1,hush\nhush2,hush\n',
    '{ "AccessKeyId": hush }',
    'hüsh\nhush\n',
  ]) {
    const isQuiet = (error: Error & { code?: string }): boolean =>
      error.code === 'CONFIGURATION' && !/h.sh/.test(error.message);
    assert.throws(() => selectKeySource(fileWith(t, content)).keys(), isQuiet, content);
  }
});

/** Returns a function that makes a request, and resolves with the access key that has signed it. */
function opened(s3: FakeS3, options: S3Options, clock = hastyClock()): () => Promise<string | undefined> {
  const objects = new S3ObjectStore(s3LocationOf('s3://bucket', { endpoint: s3.endpoint, ...options }, clock), clock);
  return async () => (await objects.list(''), s3.seen.findLast(({ method }) => method === 'GET')!.keyId);
}

test('reloads a credentials file when it changes, and immediately when its keys are rejected', async t => {
  const [s3, clock, keysFile] = [await FakeS3.start(t), hastyClock(), fileWith(t, profile('default', 'FIRST'))];
  const keyId = opened(s3, { keysFile }, clock);
  rmSync(keysFile);
  assert.equal(await keyId(), 'FIRST');
  clock.aheadMs += MINUTE_MS;
  assert.equal(await keyId(), 'FIRST', 'a file that is being replaced does no harm');
  writeFileSync(keysFile, profile('default', 'SECOND'));
  // If the previous reload is still running, the interval starts when it ends. Advance rarely, to start no reload too many.
  let advancedMs = -Infinity;
  await until(async () => {
    if (performance.now() - advancedMs > 5000) {
      clock.aheadMs += MINUTE_MS;
      advancedMs = performance.now();
    }
    return (await keyId()) === 'SECOND';
  }, 'the new keys are used');
  writeFileSync(keysFile, profile('default', 'THIRD'));
  s3.intercept = request => (request.keyId === 'SECOND' ? s3Error(400, 'ExpiredToken') : undefined);
  assert.deepEqual(await Promise.all([keyId(), keyId()]), ['THIRD', 'THIRD']);
  s3.intercept = () => s3Error(400, 'ExpiredToken');
  await assert.rejects(keyId(), { message: /ExpiredToken/, hint: /renew/ });
});

test('calls the credentials callback once for concurrent requests, and again before the credentials expire', async t => {
  const [s3, clock] = [await FakeS3.start(t), hastyClock()];
  let calls = 0;
  let isDown = false;
  const keyId = opened(
    s3,
    {
      async keys() {
        if (isDown) throw new Error('the vault is sealed');
        return {
          accessKeyId: `K${++calls}`,
          secretAccessKey: 's',
          expiration: new Date(clock.wallMs() + 60 * MINUTE_MS),
        };
      },
    },
    clock,
  );
  assert.deepEqual(await Promise.all([keyId(), keyId()]), ['K1', 'K1']);
  clock.aheadMs = 54 * MINUTE_MS;
  assert.deepEqual([await keyId(), await keyId()], ['K1', 'K1']);
  clock.aheadMs = 56 * MINUTE_MS;
  assert.deepEqual([await keyId(), await keyId()], ['K1', 'K2']);
  [isDown, clock.aheadMs] = [true, 114 * MINUTE_MS];
  assert.equal(await keyId(), 'K2');
  clock.aheadMs = 117 * MINUTE_MS;
  await assert.rejects(keyId(), /credentials callback failed: the vault is sealed/);
  isDown = false;
  assert.equal(await keyId(), 'K3');
  await assert.rejects(opened(s3, { keys: () => ({}) as never })(), /the credentials callback: expected an access key/);
});

test('exchanges a web identity token for credentials, and rereads the rotated token to renew them', async t => {
  const [s3, sts, clock, tokenFile] = [
    await FakeS3.start(t),
    await FakeS3.start(t),
    hastyClock(),
    fileWith(t, 'first.jwt\n'),
  ];
  const failures: Reply[] = [s3Error(400, 'IDPCommunicationError')];
  sts.intercept = ({ body }) =>
    failures.pop() ?? [
      200,
      `<Credentials><AccessKeyId>for-${new URLSearchParams(String(body)).get('WebIdentityToken')}</AccessKeyId>
       <SecretAccessKey>s</SecretAccessKey><SessionToken>session</SessionToken>
       <Expiration>${new Date(clock.wallMs() + 60 * MINUTE_MS).toISOString()}</Expiration></Credentials>`,
    ];
  Object.assign(process.env, {
    AWS_WEB_IDENTITY_TOKEN_FILE: tokenFile,
    AWS_ROLE_ARN: 'arn:role',
    AWS_ENDPOINT_URL_STS: sts.endpoint,
  });
  const keyId = opened(s3, {}, clock);
  assert.deepEqual([await keyId(), await keyId(), sts.seen.length], ['for-first.jwt', 'for-first.jwt', 2]);
  assert.equal(s3.seen[0]!.headers['x-amz-security-token'], 'session');
  assert.deepEqual(Object.fromEntries(new URLSearchParams(String(sts.seen[0]!.body))), {
    ...{ Action: 'AssumeRoleWithWebIdentity', Version: '2011-06-15', RoleArn: 'arn:role' },
    ...{ RoleSessionName: 'dqlite-node', WebIdentityToken: 'first.jwt' },
  });
  writeFileSync(tokenFile, 'second.jwt');
  clock.aheadMs = 61 * MINUTE_MS;
  failures.push([400, '<Error><Code>InvalidIdentityToken</Code><Message>second.jwt is bad</Message></Error>']);
  await assert.rejects(keyId(), /InvalidIdentityToken \(status 400\): \.\.\. is bad/);
  assert.equal(await keyId(), 'for-second.jwt');
});

test('selects the credentials source and the STS endpoint without a network request', () => {
  const place = { url: 's3://bucket', region: 'eu-west-1' };
  assert.throws(() => s3LocationOf(place.url, {}, hastyClock()), /S3 credentials are missing/);
  process.env['AWS_WEB_IDENTITY_TOKEN_FILE'] = 'token';
  assert.throws(() => webIdentityOf(place, {}), /needs a role/);
  assert.equal(webIdentityOf(place, { role: 'arn' })!.endpoint.href, 'https://sts.eu-west-1.amazonaws.com/');
  const sovereign = webIdentityOf({ ...place, region: 'eusc-de-east-1' }, { role: 'arn' })!;
  assert.equal(sovereign.endpoint.href, 'https://sts.eusc-de-east-1.amazonaws.eu/');
  assert.throws(
    () => webIdentityOf({ ...place, endpoint: 'https://s3.example' }, { role: 'arn' }),
    /needs the STS endpoint/,
  );
  assert.throws(() => webIdentityOf(place, { tokenFile: 'token', keysFile: 'keys' }), /cannot be used together/);
  assert.equal(webIdentityOf(place, { keysFile: 'keys' }), undefined);
  Object.assign(process.env, { AWS_ACCESS_KEY_ID: 'ID\n', AWS_SECRET_ACCESS_KEY: '"secret"' });
  assert.deepEqual(s3LocationOf(place.url, {}, hastyClock()).keys, { id: 'ID', secret: 'secret', session: undefined });
});
