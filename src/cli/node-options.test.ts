import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../test/support/temporary.ts';
import { httpOptionsOf } from './node-options.ts';

test('parses a token file in common text formats, and reports the line number of an error', t => {
  const file = path.join(temporaryDirectory(t), 'tokens');
  const tokens = (content: string | Uint8Array): readonly string[] | undefined => {
    writeFileSync(file, content);
    return httpOptionsOf({ http: '127.0.0.1:0', 'http-token-file': file })?.tokens;
  };
  const [shop, reports] = ['0123456789abcdef0123456789abcdef', 'reports-0123456789'];
  const text = `# the web shop\r\n${shop}\r\n\r\n ${reports}  # until May\r\n`;
  assert.deepEqual(tokens(text), [shop, reports]);
  assert.deepEqual(tokens(Buffer.from(`\uFEFF${text}`, 'utf16le')), [shop, reports]);
  assert.deepEqual(tokens(`"${shop}"`), [shop, `"${shop}"`]);
  const refusal = (message: string) => ({ code: 'CONFIGURATION', message: `${file}${message}` });
  assert.throws(() => tokens('\n# none\n'), refusal(' contains no tokens'));
  assert.throws(
    () => tokens(`${shop}\nhunter2\n`),
    refusal(', line 2: a token must have at least 16 characters and no spaces'),
  );
});
