/** Every CLI command and option that the docs mention, in a code block or inline, exists. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { IMPORT_HELP } from '../../src/cli/shell/import-command.ts';
import { run } from '../support/child.ts';
import { MAIN, ROOT } from '../support/paths.ts';

const documents = readdirSync(path.join(ROOT, 'docs'), { recursive: true, encoding: 'utf8' })
  .filter(name => name.endsWith('.md'))
  .map(name => path.join('docs', name));
const CODE = /^```(?:sh|console)\n([^]*?)^```$|^```[^]*?^```$|`((?:npx )?dqlite-node [^`\n]+)`/gm;

test('every command in the documentation uses only existing options', async t => {
  /** Options by command, each with where it was found. */
  const used = new Map<string, Map<string, string>>();
  for (const document of ['README.md', 'CHANGELOG.md', 'CONTRIBUTING.md', ...documents]) {
    for (const [, block, span] of readFileSync(path.join(ROOT, document), 'utf8').matchAll(CODE)) {
      const commands = (block ?? span ?? '').matchAll(/(?<![\w-])dqlite-node (?!node\b)([a-z]+)\b([^|;&>\n]*)/g);
      for (const [command, name, rest] of commands) {
        const options = used.get(name!) ?? new Map<string, string>();
        used.set(name!, options);
        // What follows `--` belongs to another program.
        for (const [option] of rest!.split(' -- ')[0]!.matchAll(/(?<=\s)--?[a-z][a-z0-9-]*/g))
          options.set(option, `${document}: ${command}`);
      }
    }
  }
  assert.ok(used.size > 10, [...used.keys()].join());
  for (const [name, options] of used) {
    const { stdout: help } = await run(t, process.execPath, [MAIN, name, '--help']);
    assert.ok(help.startsWith(`dqlite-node ${name}`), name);
    for (const [option, where] of options) {
      const known = where.includes('".import ') ? [help, ...IMPORT_HELP].join('\n') : help;
      assert.match(known, new RegExp(`(^|[\\s[|,])${option}\\b`, 'm'), where);
    }
  }
});
