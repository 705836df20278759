/**
 * Runs guides from top to bottom: starts their nodes, runs their commands in a new directory, compiles their programs against
 * this package's public API, and runs them. The output must match the guides.
 */

import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { format } from 'node:util';
import { Child, run } from '../child.ts';
import { MAIN, ROOT } from '../paths.ts';
import { freePort } from '../ports.ts';
import { commandsOf, type Block } from './readme.ts';
import { temporaryDirectory } from '../temporary.ts';

export interface Guide {
  /** The directory for its programs, below `dist`. */
  readonly name: string;
  readonly blocks: readonly Block[];
  /** Programs that cannot run in a test. */
  readonly onlyCompiled?: readonly Block[];
  /** The server for programs that use `db` without creating it. The guide states this convention once. */
  readonly server: string;
  /** Files that the guide assumes, by their relative paths. */
  readonly files?: Readonly<Record<string, string>>;
}

export async function play(t: TestContext, guide: Guide): Promise<void> {
  const { blocks } = guide;
  const mapped = await portMap(guide);
  const cwd = temporaryDirectory(t);
  for (const [file, text] of Object.entries(guide.files ?? {})) {
    mkdirSync(path.dirname(path.join(cwd, file)), { recursive: true });
    writeFileSync(path.join(cwd, file), text);
  }
  const compiled = await compile(t, guide, mapped);
  const before = process.cwd();
  process.chdir(cwd);
  t.after(() => process.chdir(before)); // or the folder cannot be removed on Windows
  let printed = '';
  /** Nodes that are waiting for their cluster. */
  const joining: Child[] = [];
  for (const [position, block] of blocks.entries()) {
    const { where } = block;
    if (block.language === 'sh') {
      printed = '';
      for (const [, , ...words] of commandsOf(block)) {
        const [target, ...given] = words.at(-2) === '>' ? [words.at(-1), ...words.slice(0, -2)] : [undefined, ...words];
        const args = [MAIN, ...given.map(mapped)];
        if (given[0] === 'serve') {
          const node = new Child(t, process.execPath, args, { cwd });
          await node.line(/^ready /);
          if (given.includes('--join')) joining.push(node);
        } else {
          for (const node of given[0] === 'found' || given[0] === 'bootstrap' ? [] : joining.splice(0)) {
            await node.line(/this node belongs to the cluster/);
          }
          const { code, stdout, stderr } = await run(t, process.execPath, args, { cwd });
          // A command may fail if the guide shows its error.
          const isErrorShown = code === 1 && blocks[position + 1]?.text === stdout + stderr;
          assert.ok(code === 0 || isErrorShown, `${where}: ${given.join(' ')} exited with ${code}\n${stderr}`);
          if (target !== undefined) writeFileSync(path.join(cwd, target), stdout);
          printed = isErrorShown ? stdout + stderr : stdout;
        }
      }
    } else if (block.language === 'text') {
      assert.equal(printed, block.text, where);
    } else if (block.language === 'ts') {
      const told = [...block.text.matchAll(/console\.log\(.*\); \/\/ (.*)$/gm)].map(([, text]) => text!);
      const lines: string[] = [];
      const log = t.mock.method(console, 'log', (...values: unknown[]) => lines.push(format(...values)));
      try {
        await import(pathToFileURL(compiled.get(block)!).href);
      } finally {
        log.mock.restore();
      }
      assert.deepEqual(lines, told, where);
    }
  }
}

/** Other programs may use the ports in the guides, so they are replaced with free ones. */
async function portMap({ blocks, server }: Guide): Promise<(text: string) => string> {
  const ports = new Map<string, number>();
  const texts = [server, ...blocks.map(({ text }) => text)].join('\n');
  for (const [address] of texts.matchAll(/127\.0\.0\.1:\d+/g)) {
    if (!ports.has(address)) ports.set(address, await freePort());
  }
  return text => text.replaceAll(/127\.0\.0\.1:\d+/g, address => `127.0.0.1:${ports.get(address)}`);
}

function completed(text: string, server: string): string {
  if (/\b(?:connect|embed)\(/.test(text)) return text;
  const opening = `const db = await connect({ servers: ['${server}'], database: 'app.db' });`;
  return `import { connect } from 'dqlite-node/client'; ${opening} ${text}\nawait db.close();\n`;
}

/** Compiles inside `dist`, so that the package name resolves to this package. Fails with the compiler's output. */
async function compile(
  t: TestContext,
  { name, blocks, onlyCompiled = [], server }: Guide,
  mapped: (text: string) => string,
): Promise<ReadonlyMap<Block, string>> {
  const folder = path.join(ROOT, 'dist', name);
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  const compiled = new Map<Block, string>();
  for (const block of [...blocks, ...onlyCompiled].filter(({ language }) => language === 'ts')) {
    const file = block.where.replaceAll(/\W+/g, '-');
    writeFileSync(path.join(folder, `${file}.ts`), mapped(completed(block.text, server)));
    compiled.set(block, path.join(folder, `${file}.js`));
  }
  assert.ok(compiled.size > 5, `${compiled.size} programs were found`);
  // Uses the default libraries. Declarations are not checked, because Drizzle's have errors. test/stress/package.test.ts checks
  // those of this package.
  const skipLibCheck = true;
  const compilerOptions = { target: 'es2022', module: 'nodenext', types: [], strict: true, rootDir: '.', skipLibCheck };
  writeFileSync(path.join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions, include: ['*.ts'] }));
  const tsc = path.join(ROOT, 'node_modules/typescript/bin/tsc');
  const { code, stdout } = await run(t, process.execPath, [tsc, '-p', folder]);
  assert.equal(code, 0, stdout);
  return compiled;
}
