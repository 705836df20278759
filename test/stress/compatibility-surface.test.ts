/** Everything that the last release documents still exists: every command-line option, function, method, field and route. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { after, test } from 'node:test';
import { apiReference } from '../../scripts/api.ts';
import { run } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { lastReleaseDirectory, mainOf } from '../support/builds/last-release.ts';
import { ROOT } from '../support/paths.ts';

const commandLine = new CommandLine({ after });

interface Declared {
  readonly parents: readonly string[];
  readonly members: ReadonlySet<string>;
}

/** Removed on purpose, with an upgrade step in the changelog. */
const REMOVED: ReadonlySet<string> = new Set();

/** Returns all pages of a release's API reference. */
function referenceIn(root: string): string {
  const file = path.join(root, 'docs/reference/api.md');
  const text = readFileSync(file, 'utf8');
  const pages = [...text.matchAll(/\]\((api\/[^)]+)\)/g)].map(([, page]) => path.join(path.dirname(file), page!));
  return [text, ...pages.map(page => readFileSync(page, 'utf8'))].join('\n');
}

/** The declarations in an API reference, by name. */
function declarations(text: string): ReadonlyMap<string, Declared> {
  const found = new Map<string, Declared>();
  // Supporting types cannot be imported, so their names may change.
  const entries = text.replaceAll(/^## Supporting types$[^]*?(?=^# |(?![^]))/gm, '').split(/^### /m);
  for (const entry of entries) {
    const code = /^```ts\n([^]*?)^```$/m.exec(entry)?.[1] ?? '';
    const [head = '', ...lines] = code.split('\n');
    const name = /^(?:class|const|function|interface|type) ([\w.]+)/.exec(head)?.[1];
    if (name === undefined) continue;
    // An alias has the members of the types that it stands for.
    const [, inherited = ''] = / extends (.*) \{\}?$/.exec(head) ?? /^type .* = (.*);$/.exec(head) ?? [];
    const members = lines.map(line => /^ {2}(?:(?:readonly|static|get) )*(\w+)[?(<:]/.exec(line)?.[1]);
    members.push(...[...entry.matchAll(/^#### .*\.(\w+)$/gm)].map(([, method]) => method));
    // Two entry points can export one name.
    if (found.has(name)) continue;
    found.set(name, {
      parents: inherited.match(/\w+/g) ?? [],
      members: new Set(members.filter(member => member !== undefined)),
    });
  }
  return found;
}

function has(all: ReadonlyMap<string, Declared>, name: string, member: string): boolean {
  const declared = all.get(name);
  return declared !== undefined && (declared.members.has(member) || declared.parents.some(up => has(all, up, member)));
}

const currentPages = apiReference(path.join(ROOT, 'dist/src'));
const current = declarations([...currentPages.values()].join('\n'));

test('every API declaration of the last release still exists', () => {
  const gone: string[] = [];
  const before = declarations(referenceIn(lastReleaseDirectory()));
  assert.ok(before.size > 20, `${before.size} declarations were found`);
  for (const [name, { members }] of before) {
    if (!current.has(name)) gone.push(name);
    for (const member of members) if (!has(current, name, member)) gone.push(`${name}.${member}`);
  }
  assert.deepEqual(
    gone.filter(name => !REMOVED.has(name)),
    [],
  );
});

test('every command and option of the last release still exists', async t => {
  const main = mainOf(lastReleaseDirectory());
  const help = async (...args: string[]): Promise<string> =>
    (await run(t, process.execPath, [main, ...args, '--help'])).stdout;
  const refused: string[] = [];
  let count = 0;
  for (const [, command] of (await help()).matchAll(/^ {2}dqlite-node (\w+)/gm)) {
    for (const [, option] of (await help(command!)).matchAll(/^ {2}(?:-\w, )?(--[a-z0-9-]+)/gm)) {
      count++;
      // Some options require a value, and others reject one.
      const tries = [option!, `${option}=1`].map(given => commandLine.run([command!, given, '--help']));
      if ((await Promise.all(tries)).every(({ code }) => code !== 0)) refused.push(`${command} ${option}`);
    }
  }
  assert.ok(count > 30, `${count} options were found`);
  assert.deepEqual(refused, []);
});

const routes = path.join('docs', 'openapi.yaml');
test('every HTTP route of the last release still exists', () => {
  const folder = lastReleaseDirectory();
  const now = readFileSync(path.join(ROOT, routes), 'utf8');
  const before = readFileSync(path.join(folder, routes), 'utf8').match(/^ {2}\/.*$/gm) ?? [];
  assert.ok(before.length > 3);
  for (const route of before) assert.ok(now.includes(`\n${route}\n`), route);
});
