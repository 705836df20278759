/**
 * Runs the README and its follow-up pages from top to bottom. The test starts their nodes, runs their commands in a new
 * directory, and compiles and runs their programs against the package's public API. The output must match the pages.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { allTestFiles } from '../../scripts/test/suites.ts';
import { defaultEngineOptions } from '../../src/core/engine/index.ts';
import { run } from '../support/child.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { playDisasters } from '../support/docs/disasters.ts';
import { play } from '../support/docs/play.ts';
import { blocksOf, commandsOf } from '../support/docs/readme.ts';

/** Each page uses the nodes and the database of the previous ones. */
const PLAYED = [
  'README.md',
  ...[
    'quick-start',
    'operations/running-a-cluster',
    'operations/security',
    'guides/client',
    'reference/client-rules',
    'guides/transactions',
    'guides/migrations',
    'guides/multiple-instances',
    'guides/live-queries',
    'operations/import-and-export',
    'operations/maintenance',
    'guides/drizzle',
    'guides/prisma',
    'guides/kysely',
    'guides/orms',
    'guides/postgresql',
    'guides/search',
    'operations/undo',
    'operations/backup',
    'reference/archive',
  ].map(name => `docs/${name}.md`),
];
const blocks = PLAYED.flatMap(name => blocksOf(name));
/** The commands on these pages cannot run in a test, but must exist. */
const CHECKED = [
  'operations/monitoring',
  'operations/troubleshooting',
  'guides/choosing-an-api',
  'reference/compatibility',
].map(name => `docs/${name}.md`);

const MIGRATIONS = {
  'migrations/1_customer.sql': 'CREATE TABLE customer (name TEXT);',
  'migrations/2_email.sql': 'ALTER TABLE customer ADD COLUMN email TEXT;',
};

/** Third-party programs that the pages mention, with the options used. */
const OTHERS: Readonly<Record<string, readonly string[]>> = {
  cd: [],
  dqlite: ['-s'],
};

function read(document: string): string {
  return readFileSync(path.join(ROOT, document), 'utf8');
}

function optionsOf(words: readonly string[]): string[] {
  return words.filter(word => /^--?[a-z]/.test(word));
}

test('all documented commands and options exist', async t => {
  const { scripts } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as { scripts: object };
  const helps = new Map<string, Promise<string>>();
  const helpOf = (name: string): Promise<string> => {
    const known = helps.get(name);
    if (known !== undefined) return known;
    const help = run(t, process.execPath, [MAIN, name, '--help']).then(({ stdout }) => stdout);
    helps.set(name, help);
    return help;
  };
  let checked = 0;
  for (const block of [...blocks, ...CHECKED.flatMap(name => blocksOf(name))].filter(
    ({ language }) => language === 'sh' || language === 'console',
  )) {
    for (const [program, ...words] of commandsOf(block)) {
      const where = `${block.where}: ${program} ${words.join(' ')}`;
      checked++;
      if (program === 'npm') {
        const [verb, name] = words;
        if (verb === 'run' || verb === 'test') {
          assert.ok(Object.hasOwn(scripts, verb === 'test' ? 'test' : name!), where);
        } else {
          assert.ok(['ci', 'pack', 'install'].includes(verb!), where);
        }
      } else if (program === 'npx') {
        const [own, name, ...rest] = words;
        assert.equal(own, 'dqlite-node', where);
        const help = await helpOf(name!);
        assert.ok(help.startsWith(`dqlite-node ${name}`), where);
        for (const option of optionsOf(rest)) assert.match(help, new RegExp(`(^|[\\s[|,])${option}\\b`), where);
      } else {
        const options = OTHERS[program!];
        assert.ok(options !== undefined, where);
        assert.deepEqual(
          optionsOf(words).filter(option => !options.includes(option)),
          [],
          where,
        );
      }
    }
  }
  assert.ok(checked > 10, `${checked} commands were found`);
});

test('every documented test filter matches a test file', () => {
  const files = allTestFiles().map(file => path.normalize(file));
  let count = 0;
  for (const document of ['docs/reference/guarantees.md', 'docs/internals/testing.md']) {
    for (const [command, suite, parts] of read(document).matchAll(/npm (?:run )?(test|interop|stress) -- ([^`]+)`/g)) {
      const isOther = (file: string): boolean => /^test.(interop|stress)\b/.test(file);
      const own = files.filter(file =>
        suite === 'test' ? !isOther(file) : file.startsWith(path.join('test', suite!)),
      );
      for (const part of parts!.split(' ')) {
        count++;
        assert.ok(
          own.some(file => file.includes(path.normalize(part))),
          `${document}: ${command}`,
        );
      }
    }
  }
  assert.ok(count > 10, `${count} parts were found`);
});

test('the documented limits match the defaults in the code', () => {
  const { sqlite, ...engine } = defaultEngineOptions;
  const limits = { ...engine, ...Object.fromEntries(Object.entries(sqlite).map(([k, v]) => [`sqlite.${k}`, v])) };
  const told = [...read('docs/reference/limits.md').matchAll(/^\| `([a-zA-Z.]+)` \| (\d+)( MiB)? \|/gm)];
  assert.ok(told.length > 8, `${told.length} limits were found`);
  for (const [, name, value, unit] of told) {
    const limit = (limits as Readonly<Record<string, unknown>>)[name!];
    assert.equal(Number(value) * (unit === undefined ? 1 : 1024 * 1024), limit, name);
  }
});

test('all links between documents resolve', () => {
  const documents = readdirSync(path.join(ROOT, 'docs'), { recursive: true, encoding: 'utf8' }).filter(name =>
    name.endsWith('.md'),
  );
  let count = 0;
  for (const document of [
    'README.md',
    'CHANGELOG.md',
    'CONTRIBUTING.md',
    ...documents.map(name => path.join('docs', name)),
  ]) {
    const markdown = read(document).replaceAll(/^```[^]*?^```$/gm, '');
    for (const [, file, anchor] of markdown.matchAll(/\]\((?!https?:)([^)#]*)(?:#([^)]+))?\)/g)) {
      count++;
      const text = read(file === '' ? document : path.join(path.dirname(document), file!));
      if (anchor === undefined) continue;
      const anchors = [
        ...[...text.matchAll(/^#+ (.*)$/gm)].map(([, heading]) => anchorOf(heading!)).map(numberIfRepeated),
        ...[...text.matchAll(/<a name="([^"]+)">/g)].map(([, name]) => name!),
      ];
      assert.ok(anchors.includes(anchor), `${document}: ${file}#${anchor}`);
    }
  }
  assert.ok(count > 10, `${count} links were found`);
});

/** Generates an anchor as GitHub does. */
function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\w\- ]/g, '')
    .replaceAll(' ', '-');
}

function numberIfRepeated(anchor: string, position: number, anchors: readonly string[]): string {
  const earlier = anchors.slice(0, position).filter(other => other === anchor).length;
  return earlier === 0 ? anchor : `${anchor}-${earlier}`;
}

test("the README's commands and programs work as described", t =>
  play(t, {
    name: 'readme',
    files: MIGRATIONS,
    blocks,
    onlyCompiled: CHECKED.flatMap(name => blocksOf(name)),
    server: '127.0.0.1:9010',
  }));

test('the disaster recovery runbooks bring the data back', { skip: process.platform === 'win32' }, playDisasters);
