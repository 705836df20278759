/** Runs the `sh` blocks of a runbook in a real shell, one at a time, so that a test can stage accidents between them. */

import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { Child, run, type Finished } from '../child.ts';
import { MAIN, ROOT } from '../paths.ts';
import { freePort } from '../ports.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';
import { blocksOf, type Block } from './readme.ts';

/** Stands in for a restart over SSH: the test restarts the node, and then sends a line. */
const RESTART = 'echo "please restart $node" && read -r reply';
const DEFINITION = /^(?:export )?(\w+)=(.*)$/gm;

export class Runbook {
  readonly cwd: string;
  /** The shell variables. */
  readonly variables: Record<string, string> = {};
  readonly #scope: Scope;
  readonly #blocks: Block[];
  readonly #ports: ReadonlyMap<string, number>;
  /** By data directory. */
  readonly #nodes = new Map<string, { readonly child: Child; readonly command: string }>();

  /** One block of the document defines variables. */
  static async open(scope: Scope, document: string): Promise<Runbook> {
    const blocks = blocksOf(document).filter(({ language }) => language === 'sh' || language === 'text');
    const ports = new Map<string, number>();
    for (const [address] of blocks.flatMap(({ text }) => [...text.matchAll(/127\.0\.0\.1:\d+/g)])) {
      if (!ports.has(address)) ports.set(address, await freePort());
    }
    return new Runbook(scope, blocks, ports);
  }

  private constructor(scope: Scope, blocks: Block[], ports: ReadonlyMap<string, number>) {
    [this.#scope, this.#blocks, this.#ports] = [scope, blocks, ports];
    this.cwd = temporaryDirectory(scope);
    mkdirSync(path.join(this.cwd, 'bin'));
    const npx = `#!/bin/sh\nshift\nexec '${process.execPath}' '${MAIN}' "$@"\n`;
    writeFileSync(path.join(this.cwd, 'bin/npx'), npx, { mode: 0o755 });
    symlinkSync(path.join(ROOT, 'deploy'), path.join(this.cwd, 'deploy'));
    symlinkSync(process.execPath, path.join(this.cwd, 'bin/node'));
    const [definitions] = blocks.splice(
      blocks.findIndex(({ text }) => text.search(DEFINITION) === 0),
      1,
    );
    for (const [, name, value] of definitions!.text.matchAll(DEFINITION)) this.variables[name!] = this.local(value!);
  }

  /** The locations of the blocks that have not been run. */
  get remaining(): string[] {
    return this.#blocks.map(({ where }) => where);
  }

  /** Replaces the ports, mount points and remote commands of the document. */
  local(text: string): string {
    return text
      .replaceAll(/127\.0\.0\.1:\d+/g, address => `127.0.0.1:${this.#ports.get(address)!}`)
      .replaceAll('/mnt/', `${this.cwd}/mnt/`)
      .replaceAll(/\bssh [^']*/g, () => RESTART);
  }

  /**
   * Runs the next block, which must contain `expected`, and compares its output with the `text` block after it. Returns the
   * output of all its commands.
   */
  async play(expected: string, exitCode = 0): Promise<string> {
    const { where, text } = this.#blocks.shift()!;
    assert.ok(text.includes(expected), `${where} has no "${expected}"`);
    let output = '';
    for (const command of text.trim().split('\n')) {
      if (command.includes(' serve ')) await this.serve(command);
      else {
        const { code, stdout, stderr } = await (command.includes('ssh ') ? this.#roll(command) : this.run(command));
        assert.equal(code, exitCode, `${where}: ${command}\n${stdout}${stderr}`);
        output += stdout + stderr;
      }
    }
    if (this.#blocks[0]?.language === 'text') {
      const shown = this.#blocks.shift()!;
      assert.equal(shapeOf(output), shapeOf(this.local(shown.text)), `${shown.where}\n${output}`);
    }
    return output;
  }

  run(command: string): Promise<Finished> {
    return run(this.#scope, 'sh', ['-c', this.local(command)], this.#options);
  }

  async serve(command: string): Promise<void> {
    const child = this.start(`exec ${command}`);
    this.#nodes.set(/--dir (\S+)/.exec(command)![1]!, { child, command });
    await child.line(/^ready /);
  }

  /** Starts a stopped node with the same command. */
  restart(directory: string): Promise<void> {
    return this.serve(this.#nodes.get(directory)!.command);
  }

  /** Stops the nodes of these directories, by default all. Returns the log of each. */
  async stop(signal: NodeJS.Signals, directories: readonly string[] = [...this.#nodes.keys()]): Promise<string[]> {
    const children = directories.map(directory => this.#nodes.get(directory)!.child);
    for (const child of children) child.signal(signal);
    await Promise.all(children.map(child => child.end()));
    return children.map(({ stderr }) => stderr);
  }

  get #options(): { cwd: string; env: NodeJS.ProcessEnv } {
    const PATH = `${path.join(this.cwd, 'bin')}:${process.env['PATH']}`;
    // With NODE_TEST_CONTEXT, `node --test` would not run its files.
    const inherited = Object.entries(process.env).filter(([name]) => !/^(?:NODE_TEST_CONTEXT$|DQLITE_)/.test(name));
    return { cwd: this.cwd, env: { ...Object.fromEntries(inherited), ...this.variables, PATH } };
  }

  start(command: string): Child {
    return new Child(this.#scope, 'sh', ['-c', this.local(command)], this.#options);
  }

  async #roll(command: string): Promise<Finished> {
    const script = this.start(`exec ${command}`);
    for (const name of command.match(/\bnode\d\b/g)!) {
      await script.line(new RegExp(`^please restart ${name}$`));
      await this.stop('SIGTERM', [`data/${name}`]);
      await this.restart(`data/${name}`);
      script.process.stdin.write('\n');
    }
    return { ...(await script.end()), stdout: script.stdout, stderr: script.stderr };
  }
}

/** Removes what differs between runs. */
function shapeOf(text: string): string {
  return text
    .replaceAll(/\b[\da-f]{32}\b|\b[\da-f]{8}\b/g, 'ID')
    .replaceAll(/[\d.]+k?B\b/g, 'SIZE')
    .replaceAll(/\d+/g, 'N');
}
