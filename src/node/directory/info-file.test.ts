/** `info.yaml` in the forms that Go's YAML library writes, and invalid files. */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { nodejsHost } from '../../base/host/index.ts';
import { readInfoYaml } from './info-file.ts';

const { files } = nodejsHost();

test('info.yaml identifies the node, and is rejected if it is invalid or describes another node', async t => {
  const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-info-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const check = async (text: string, address: string): Promise<void> => {
    writeFileSync(path.join(directory, 'info.yaml'), text);
    await readInfoYaml(files, { directory, id: 3297041220608546238n, address });
  };
  const rest = 'ID: 3297041220608546238\nRole: 0\n';
  await check(`Address: 10.0.0.1:9000\n${rest}`, '10.0.0.1:9000');
  await check(`Address: '[::1]:9000'\n${rest}`, '[::1]:9000');
  await check(`Address: '@it''s'\n${rest}`, "@it's");
  await check(`---\r\nAddress: "1:20" # ours\r\n\r\n${rest}`, '1:20');
  await check(`# by hand\nAddress: host#1:20   # ours\n${rest}`, 'host#1:20');
  const anotherNode = { code: 'CONFIGURATION', message: /specifies node 3297041220608546238 at a:1, not .* at b:1$/ };
  await assert.rejects(check(`Address: a:1\n${rest}`, 'b:1'), anotherNode);
  await assert.rejects(check(`ID: 3\n`, 'b:1'), { code: 'CONFIGURATION', message: /specifies node 3 at b:1, not / });
  for (const line of ['Address: [a', '{ID: 3}', "Address: 'a", 'Address: "\\x41"', 'Address:', '- ID: 3', 'nonsense']) {
    await assert.rejects(check(`ID: 3\n${line}\n`, 'b:1'), {
      message: /info\.yaml cannot be read: line 2 is not a valid field$/,
    });
  }
});
