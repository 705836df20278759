/** The API reference matches the declarations: every export, with its docstring. */

import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import * as client from '../../src/client/index.ts';
import * as node from '../../src/node/index.ts';
import * as past from '../../src/recovery/point-in-time/index.ts';
import * as sync from '../../src/drivers/sync/index.ts';
import { apiReference } from '../../scripts/api.ts';
import { ROOT } from '../support/paths.ts';

const DIRECTORY = path.join(ROOT, 'docs/reference');
const DIST = path.join(ROOT, 'dist/src');

test('the API reference is up to date', () => {
  const pages = apiReference(DIST);
  for (const [name, text] of pages) {
    const file = path.join(DIRECTORY, name);
    assert.doesNotMatch(text, /@deprecated/);
    if (process.env['REWRITE'] !== undefined) writeFileSync(file, text);
    assert.deepEqual(readFileSync(file, 'utf8').split('\n'), text.split('\n'), `${name}: run npm run rewrite`);
  }
  for (const name of readdirSync(path.join(DIRECTORY, 'api'))) assert.ok(pages.has(`api/${name}`), `delete ${name}`);
});

test('every export is in the index of its entry point', () => {
  const pages = apiReference(DIST);
  for (const [page, module] of Object.entries({ client, node, past, sync })) {
    const [index] = pages.get(`api/${page}.md`)!.split('\n## ');
    for (const name of Object.keys(module).filter(key => key !== 'default' && key !== 'module.exports')) {
      assert.ok(index!.includes(`[${name}](`), `${page}: ${name}`);
    }
  }
});

function pageFor(t: TestContext, declarations: string): string {
  const dist = mkdtempSync(path.join(tmpdir(), 'dqlite-api-'));
  t.after(() => rmSync(dist, { recursive: true }));
  writeFileSync(path.join(dist, 'index.d.ts'), declarations);
  return apiReference(dist, [{ name: 'a/b', summary: '', index: 'index.d.ts' }]).get('api/b.md')!;
}

const SHOP = 'export declare class Shop {\n    /** Sells it. */\n    sell<T>(item: T): Promise<Receipt>;\n}\n';

test('a method gets a heading, and the types that it uses are defined', t => {
  const page = pageFor(t, `${SHOP}type Receipt = Price[];\ntype Price = number;\n`);
  assert.match(page, /^#### Shop\.sell\n\nSells it\.$/m);
  assert.match(page, /^### Price$[^]*^### Receipt$/m);
});

test('the generator rejects an undefined type', t => {
  assert.throws(() => pageFor(t, SHOP), /Shop in .* uses the undefined type Receipt/);
});
