/** docs/reference/commands.md is generated from the help texts. `REWRITE=1` writes it. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { CommandLine } from '../support/cli/command-line.ts';
import { ROOT } from '../support/paths.ts';

const PAGE = path.join(ROOT, 'docs/reference/commands.md');
/** The text above this line is written by hand. */
const MARK = '<!-- The rest of this page is generated from the help texts: run `npm run rewrite`. -->\n';

test('the command reference matches the help texts', async t => {
  const { dqliteNode } = new CommandLine(t);
  const overview = (await dqliteNode('--help')).stdout;
  const section = (title: string, help: string): string => `\n## ${title}\n\n\`\`\`\n${help}\`\`\`\n`;
  const helps = new Map<string, string[]>();
  for (const [, name] of overview.matchAll(/^ {2}dqlite-node (\w+)/gm)) {
    const { code, stdout } = await dqliteNode(name!, '--help');
    assert.deepEqual([code, stdout.startsWith(`dqlite-node ${name} `)], [0, true], name);
    helps.set(name!, stdout.trimEnd().split('\n\n'));
  }
  // A group of options that several commands have is printed once.
  const paragraphs = [...helps.values()].flat();
  const shared = new Set(paragraphs.filter((text, i) => /^\w.*:\n {2}-/.test(text) && paragraphs.indexOf(text) < i));
  let generated = section('Overview', overview) + section('Shared options', `${[...shared].join('\n\n')}\n`);
  for (const [name, help] of helps) {
    const groups = help.filter(text => shared.has(text)).map(text => /^\w+/.exec(text)![0]);
    generated += section(name, `${help.filter(text => !shared.has(text)).join('\n\n')}\n`);
    if (groups.length > 0) generated += `\n[Shared options](#shared-options): ${groups.join(', ')}.\n`;
  }
  const page = readFileSync(PAGE, 'utf8');
  const expected = page.slice(0, page.indexOf(MARK)) + MARK + generated;
  if (process.env['REWRITE'] !== undefined) writeFileSync(PAGE, expected);
  else assert.equal(page, expected, 'docs/reference/commands.md is stale: run npm run rewrite');
});
