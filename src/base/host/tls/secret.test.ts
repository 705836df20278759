import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { DqliteError } from '../../lib/errors.ts';
import { temporaryDirectory } from '../../../../test/support/temporary.ts';
import { readCredentialFile } from './secret-file.ts';
import { formatClientFile, clientIdOfCertificate, createSecret, issueClientFile, parseSecretFile } from './secret.ts';

test('every node derives the same certificates from a secret, with different ones for members and clients', () => {
  const text = createSecret();
  const [first, second] = [parseSecretFile(text, 'a'), parseSecretFile(`# of the cluster in Oslo\r\n${text}`, 'b')];
  assert.deepEqual(first, second);
  const [member, client] = [first.member[0]!, first.client[0]!];
  assert.notEqual(member.key, client.key);
  const certificate = new X509Certificate(member.cert);
  assert.equal(certificate.subject, 'CN=member');
  assert.equal(certificate.subjectAltName, 'DNS:member');
  assert.equal(certificate.ca, true);
  assert.ok(certificate.verify(certificate.publicKey), 'it is signed by itself');
  assert.notDeepEqual(parseSecretFile(createSecret(), 'c'), first);
});

test('parses cluster and client secret files in common text formats', t => {
  const file = path.join(temporaryDirectory(t), 'cluster.secret');
  const readBack = (bytes: Buffer): string => {
    writeFileSync(file, bytes);
    return readCredentialFile(file);
  };
  const secrets = createSecret() + createSecret();
  const clients = formatClientFile(parseSecretFile(secrets, 'a'));
  for (const text of [secrets, clients]) {
    const right = parseSecretFile(text, 'a');
    const saved = {
      'with CRLF and a mark': `\uFEFF${text.replaceAll('\n', '\r\n')}`,
      'in quotes': `"${text.trim()}"`,
      'as a variable with \\n': `'${text.replaceAll('\n', String.raw`\n`)}'`,
      'by PowerShell': readBack(Buffer.from(`\uFEFF${text}`, 'utf16le')),
      'with a comment in windows-1252': readBack(Buffer.from(`# Tromsø\n${text}`, 'latin1')),
      'with comments': `# Oslo\n\n ${text.trim()} # until May`,
    };
    for (const [how, other] of Object.entries(saved)) assert.deepEqual(parseSecretFile(other, 'a'), right, how);
  }
});

test('certificate derivation from a secret is stable across versions', () => {
  const { member } = parseSecretFile(`dqlite-secret-${'A'.repeat(43)}`, 'zeros');
  assert.equal(
    new X509Certificate(member[0]!.cert).fingerprint256,
    '81:18:7C:B1:E6:A0:55:40:0E:E3:56:18:88:1A:0B:E6:1C:EE:1E:2C:F5:DD:3A:C7:03:B4:08:63:FE:A9:06:C9',
  );
});

test('a client secret contains the client key and member certificates, but not the member key', () => {
  const keys = parseSecretFile(createSecret() + createSecret(), 'two secrets');
  const text = formatClientFile(keys);
  assert.deepEqual(parseSecretFile(text, 'clients'), { ...keys, member: [], authority: [] });
  for (const { key } of keys.member) assert.ok(!text.includes(key.split('\n')[1]!));
  assert.equal(formatClientFile(parseSecretFile(text, 'clients')), text);
});

test('the error for an invalid secret names the file and the command to run, but omits the content', () => {
  for (const text of ['', '# nothing', 'hunter2', `${createSecret()}hunter2`, `dqlite-secret-${'A'.repeat(42)}`]) {
    assert.throws(
      () => parseSecretFile(text, 'my.secret'),
      (error: unknown) => {
        assert.ok(error instanceof DqliteError);
        assert.equal(error.code, 'CONFIGURATION');
        assert.match(error.message, /^my\.secret: /);
        assert.match(error.hint!, /dqlite-node secret/);
        return !error.message.includes('hunter2');
      },
    );
  }
  for (const path of ['cluster.secret', '/etc/dqlite/secret', 'C:\\dqlite\\my.txt']) {
    assert.throws(() => parseSecretFile(path, 'the secret'), { hint: /the option secretFile/ });
  }
  const whole = formatClientFile(parseSecretFile(createSecret(), ''));
  const withoutMembers = whole.slice(0, whole.lastIndexOf('-----BEGIN'));
  assert.throws(
    () => parseSecretFile(withoutMembers, 'x'),
    /x is not a client secret file: it has no member certificate/,
  );
  const withoutKey = whole.slice(whole.indexOf('-----BEGIN CERT'));
  assert.throws(() => parseSecretFile(withoutKey, 'x'), /x is not a client secret file: it has no private key/);
});

test('a client gets its own key, and a new secret can issue a certificate for the same key', () => {
  const [first, second] = [createSecret(), createSecret()];
  const own = issueClientFile(parseSecretFile(first, 'first'), 'reports');
  const keys = parseSecretFile(own.text, 'own');
  const [pair] = keys.client;
  assert.equal(clientIdOfCertificate(pair!.cert), own.client);
  assert.equal(new X509Certificate(pair!.cert).subject, 'CN=reports');
  assert.notEqual(issueClientFile(parseSecretFile(first, 'first'), 'reports').client, own.client, 'keys are random');

  const both = issueClientFile(parseSecretFile(first + second, 'both'), 'reports', keys);
  assert.equal(both.client, own.client);
  assert.deepEqual(
    parseSecretFile(both.text, 'both').client.map(({ cert }) => clientIdOfCertificate(cert)),
    [own.client, own.client],
  );
  const shared = parseSecretFile(formatClientFile(parseSecretFile(first, 'first')), 'shared');
  assert.throws(() => issueClientFile(parseSecretFile(first, 'first'), 'x', shared), /the key shared by all clients/);
  assert.throws(() => issueClientFile(shared, 'x'), /requires the cluster secret/);
});
