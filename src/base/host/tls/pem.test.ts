import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { credentialsOf } from './protection.ts';
import { pemBlocks, normalizePem } from './pem.ts';
import { createSecret, parseSecretFile } from './secret.ts';

const { cert, key } = parseSecretFile(createSecret(), 'a').member[0]!;

/** A key and a certificate in the forms that editors and environment variables produce. */
const SAVED: Readonly<Record<string, string>> = {
  'with a byte order mark and CRLF': `\uFEFF${key}${cert}`.replaceAll('\n', '\r\n'),
  'without a newline between blocks': key.trim() + cert.trim(),
  'with spaces instead of newlines': `${key}${cert}`.replaceAll('\n', ' '),
  'with a literal \\n instead of newlines': `"${key}${cert}"`.replaceAll('\n', String.raw`\n`),
  'indented, with text around it': `tls:\n${key}subject=CN = a\n${cert}`.replaceAll('\n', '\n    '),
};

for (const [name, text] of Object.entries(SAVED)) {
  test(`PEM ${name} is normalized to OpenSSL's format`, () => assert.equal(normalizePem(text), key + cert));
}

test('parses the type of each PEM block and keeps the headers of an encrypted key', () => {
  const encrypted = '-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END RSA PRIVATE KEY-----\n';
  const [first, second] = pemBlocks(encrypted + cert);
  assert.deepEqual(first, { kind: 'RSA PRIVATE KEY', text: encrypted });
  assert.equal(second?.kind, 'CERTIFICATE');
  assert.equal(new X509Certificate(second.text).subject, 'CN=member');
  assert.equal(normalizePem('no PEM'), 'no PEM');
});

test('certificates that OpenSSL rejects cause a configuration error', () => {
  const weak = readFileSync(new URL('../../../../../test/fixtures/certificates/weak.pem', import.meta.url), 'utf8');
  assert.throws(() => credentialsOf({ tls: { cert: weak, key: weak, ca: weak } }), {
    code: 'CONFIGURATION',
    message: 'OpenSSL rejected the certificates: ee key too small',
  });
});
