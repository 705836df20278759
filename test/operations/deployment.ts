/** Three `serve` processes with a secret, an archive and HTTP, and the command line of their operator. */

import assert from 'node:assert/strict';
import { createWriteStream, mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { connect, type Client, type ConnectOptions } from '../../src/client/index.ts';
import { Child, type Finished } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { until, within } from '../support/wait.ts';

export const DATABASE = 'app';
export const CLUSTER_SECRET = 'cluster.secret';
export const HTTP_TOKEN = 'a-token-of-this-deployment';
const TOKEN_FILE = 'http.token';
const CLIENT_SECRET = 'web.secret';
/** For steps whose time grows with the size of the database. */
export const LONG_DEADLINE_MS = 900_000;

export interface Member {
  /** Also the name of its data directory. */
  readonly name: string;
  readonly address: string;
  readonly httpAddress: string;
}

export async function newMember(name: string): Promise<Member> {
  return { name, address: `127.0.0.1:${await freePort()}`, httpAddress: `127.0.0.1:${await freePort()}` };
}

export class Deployment {
  readonly scope: Scope;
  readonly members: readonly Member[];
  readonly #directory: string;
  readonly #commandLine: CommandLine;
  readonly #servers: string[];
  readonly #processes = new Map<Member, Child>();
  /** The members that receive new HTTP requests, each with its requests in flight. */
  readonly #backends = new Map<Member, Set<Promise<unknown>>>();
  #requestCount = 0;

  static async start(scope: Scope): Promise<Deployment> {
    const members = await Promise.all(['node1', 'node2', 'node3'].map(newMember));
    const deployment = new Deployment(scope, members);
    deployment.writeFile(CLUSTER_SECRET, await deployment.succeed('secret'));
    deployment.writeFile(
      CLIENT_SECRET,
      await deployment.succeed('secret', '--client', '--name', 'web', CLUSTER_SECRET),
    );
    deployment.writeFile(TOKEN_FILE, HTTP_TOKEN);
    await Promise.all(members.map(member => deployment.serve(member)));
    await deployment.succeed('bootstrap');
    await deployment.untilHealthy();
    for (const member of members) deployment.sendHttpTo(member);
    return deployment;
  }

  private constructor(scope: Scope, members: readonly Member[]) {
    this.scope = scope;
    this.members = members;
    this.#directory = temporaryDirectory(scope);
    this.#commandLine = new CommandLine(scope);
    this.#servers = members.map(({ address }) => address);
  }

  pathOf(name: string): string {
    return path.join(this.#directory, name);
  }

  /** Replaces the file atomically, because nodes and clients reload their secrets at any time. */
  writeFile(name: string, text: string): void {
    const file = this.pathOf(name);
    mkdirSync(path.dirname(file), { recursive: true });
    writeFileSync(`${file}.new`, text, { mode: 0o600 });
    renameSync(`${file}.new`, file);
  }

  async renewClientSecret(): Promise<void> {
    const secret = await this.succeed('secret', '--client', '--name', 'web', '--former', CLIENT_SECRET, CLUSTER_SECRET);
    this.writeFile(CLIENT_SECRET, secret);
  }

  async connect(options: Partial<ConnectOptions> = {}): Promise<Client> {
    const secretFile = this.pathOf(CLIENT_SECRET);
    const db = await connect({ servers: this.#servers, database: DATABASE, secretFile, ...options });
    this.scope.after(() => db.close());
    return db;
  }

  #run(...args: string[]): Promise<Finished> {
    const env = { DQLITE_SERVERS: this.#servers.join(), DQLITE_SECRET_FILE: CLUSTER_SECRET };
    return this.#commandLine.run(args, { cwd: this.#directory, env, deadlineMs: LONG_DEADLINE_MS });
  }

  /** Runs a command that must succeed, and returns its output. */
  async succeed(...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await this.#run(...args);
    assert.equal(code, 0, `${args.join(' ')}: ${stdout}${stderr}`);
    return stdout;
  }

  /** Waits until `status` passes, and its output has `count` matches of the global `pattern`. */
  async untilStatus(flags: readonly string[], pattern: RegExp, count: number): Promise<void> {
    let output = '';
    const hasPassed = async (): Promise<boolean> => {
      const { code, stdout, stderr } = await this.#run('status', ...flags);
      output = stdout + stderr;
      return code === 0 && stdout.match(pattern)?.length === count;
    };
    await until(hasPassed, `status shows ${pattern}`, LONG_DEADLINE_MS / 3).catch((error: Error) =>
      assert.fail(`${error.message}\n${output}`),
    );
  }

  untilHealthy(...flags: string[]): Promise<void> {
    return this.untilStatus(['--json', ...flags], /"role": "voter"/g, this.members.length);
  }

  processOf(member: Member): Child {
    return this.#processes.get(member)!;
  }

  async serve(member: Member): Promise<void> {
    const { name, address, httpAddress } = member;
    const args = [
      ...['serve', '--dir', name, '--address', address, '--http', httpAddress, '--join', this.#servers.join()],
      ...['--secret-file', CLUSTER_SECRET, '--http-token-file', TOKEN_FILE, '--archive', this.pathOf('archive')],
    ];
    const child = new Child(this.scope, process.execPath, [MAIN, ...args], { cwd: this.#directory });
    child.process.stderr.pipe(createWriteStream(this.pathOf(`${name}.log`), { flags: 'a' }));
    this.#processes.set(member, child);
    await child.line(/^ready /, LONG_DEADLINE_MS);
  }

  /** Drains the member's HTTP requests first, as a load balancer does. Its WebSockets stay open. */
  async stop(member: Member, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const requests = this.#backends.get(member) ?? new Set<Promise<unknown>>();
    this.#backends.delete(member);
    await within(Promise.allSettled(requests), `${member.name} answers its HTTP requests`);
    const child = this.processOf(member);
    child.signal(signal);
    const { code } = await child.end();
    if (signal === 'SIGTERM') assert.equal(code, 0, child.stderr);
  }

  wipe({ name }: Member): Promise<void> {
    return rm(this.pathOf(name), { recursive: true });
  }

  sendHttpTo(member: Member): void {
    this.#backends.set(member, new Set());
  }

  /** Sends an HTTP request to the members in turn. */
  balance<T>(send: (httpAddress: string) => Promise<T>): Promise<T> {
    const [member, requests] = [...this.#backends][this.#requestCount++ % this.#backends.size]!;
    const request = send(member.httpAddress);
    requests.add(request);
    return request.finally(() => requests.delete(request));
  }
}
