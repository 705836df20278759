/** A cluster of our nodes and C nodes, each in a separate process. */

import assert from 'node:assert/strict';
import { mkdtempSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { administer, connect, DqliteError, type Client, type Cluster } from '../../../src/client/index.ts';
import { run } from '../child.ts';
import { Connection, Failure } from '../client/connection.ts';
import { CNode, dataFolder, FOUNDER_ID } from './peers.ts';
import { freePort } from '../ports.ts';
import { serve, type ServedNode } from './serve.ts';
import { StoppableProxy } from './stoppable-proxy.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';
import { until } from '../wait.ts';

export type Kind = 'c' | 'ours';

/** With the C nodes' timing, an election starts after 3 to 6 seconds of silence, and may fail. */
const ELECTION_MS = 30_000;
const CATCH_UP_MS = 20_000;
const CRASH_MS = 5000;
/** C nodes that belong to no cluster yet have other ids. */
const FIRST_ID = 1001n;

export async function freeAddress(): Promise<string> {
  return `127.0.0.1:${await freePort()}`;
}

export class Member {
  readonly kind: Kind;
  readonly address: string;
  process: CNode | ServedNode;

  constructor(kind: Kind, process: CNode | ServedNode, address: string) {
    this.kind = kind;
    this.process = process;
    this.address = address;
  }

  /** The log of this process, for failure messages. */
  get said(): string {
    const { stdout, stderr, process } = this.process.child;
    const { exitCode, signalCode } = process;
    const end = exitCode ?? signalCode;
    return `--- ${this.kind} ${this.address}${end === null ? '' : `, ended: ${end}`}\n${stdout}${stderr}`;
  }
}

export class MixedCluster {
  readonly members: Member[] = [];
  readonly base: string;
  readonly #scope: Scope;
  /** Options for our nodes. */
  readonly #args: readonly string[];
  #nextId = FIRST_ID;

  constructor(scope: Scope, args: readonly string[] = []) {
    this.#scope = scope;
    this.#args = args;
    this.base = temporaryDirectory(scope);
  }

  /** Starts a cluster with voters of these kinds. The first bootstraps it and is the leader. */
  static async start(scope: Scope, kinds: readonly Kind[], args: readonly string[] = []): Promise<MixedCluster> {
    const cluster = new MixedCluster(scope, args);
    for (const kind of kinds) await cluster.join(kind);
    return cluster;
  }

  get addresses(): string[] {
    return this.members.map(({ address }) => address);
  }

  get admin(): Cluster {
    return administer({ servers: this.addresses, acquireTimeoutMs: ELECTION_MS });
  }

  /** Starts a node, which joins the cluster as a voter or bootstraps it. */
  async join(kind: Kind, at?: string): Promise<Member> {
    const address = at ?? (await freeAddress());
    const { base, members, addresses } = this;
    let member: Member;
    if (kind === 'c') {
      dataFolder(base, address);
      const node =
        members.length === 0
          ? await CNode.start(this.#scope, base, address)
          : await CNode.join(this.#scope, base, address, this.#nextId++, addresses);
      member = new Member(kind, node, address);
    } else {
      const id = members.length === 0 ? FOUNDER_ID : this.#nextId++;
      const node = await this.serve(id, address);
      if (members.length > 0) await this.#add(id, address);
      member = new Member(kind, node, address);
    }
    members.push(member);
    await this.#promote(address);
    return member;
  }

  /** Starts one of our nodes in the data directory for an address. */
  private serve(id: bigint, address: string, bind: string = address): Promise<ServedNode> {
    const directory = dataFolder(this.base, address);
    return serve(this.#scope, { directory, id, address, bind, args: this.#args });
  }

  /** Bootstraps the cluster with one of our nodes, which other nodes and clients reach through a proxy. */
  async foundBehindProxy(): Promise<{ readonly member: Member; readonly proxy: StoppableProxy }> {
    const address = await freeAddress();
    const bind = await freeAddress();
    const proxy = await StoppableProxy.listen(this.#scope, address, bind);
    const member = new Member('ours', await this.serve(FOUNDER_ID, address, bind), address);
    this.members.push(member);
    return { member, proxy };
  }

  /** Waits until the leader reports a server as a voter. */
  async isVoter(address: string): Promise<void> {
    await this.eventually(`${address} is a voter`, async () => (await this.#roleOf(address)) === 'voter');
  }

  async #roleOf(address: string): Promise<string | undefined> {
    return (await this.admin.servers()).find(server => server.address === address)?.role;
  }

  async #add(id: bigint, address: string): Promise<void> {
    await this.eventually(`${address} is added`, async () => {
      if ((await this.#roleOf(address)) === undefined) await this.admin.add({ id, address });
      return true;
    });
  }

  /** Races with go-dqlite's role management: a C node may promote itself, and a C leader adjusts all roles every 30 s. */
  async #promote(address: string): Promise<void> {
    await this.eventually(`${address} becomes a voter`, async () => {
      const server = (await this.admin.servers()).find(one => one.address === address);
      if (server === undefined) return false;
      if (server.role !== 'voter') await this.admin.assign(server.id, 'voter');
      return true;
    });
  }

  /** Waits for a condition, even across elections. */
  async eventually(what: string, isSo: () => Promise<boolean>, deadlineMs: number = ELECTION_MS): Promise<void> {
    let last: unknown;
    try {
      await until(
        async () => {
          try {
            return await isSo();
          } catch (error) {
            // A member that lags may not have the database yet.
            if (!(error instanceof DqliteError || error instanceof Failure)) throw error;
            last = error;
            return false;
          }
        },
        what,
        deadlineMs,
      );
    } catch (error) {
      throw new Error(`${String(error)}\nlast: ${String(last)}\n${this.#said}`, { cause: error });
    }
  }

  get #said(): string {
    return this.members.map(member => member.said).join('');
  }

  async leader(): Promise<Member> {
    let found: Member | undefined;
    await this.eventually('a leader', async () => {
      const { address } = await this.admin.leader();
      found = this.members.find(member => member.address === address);
      return found !== undefined;
    });
    return found!;
  }

  async idOf({ address }: Member): Promise<bigint> {
    const servers = await this.admin.servers();
    const server = servers.find(one => one.address === address);
    assert.ok(server !== undefined, `${address} is a member`);
    return server.id;
  }

  /** Transfers leadership to a member. */
  async transfer(member: Member): Promise<void> {
    try {
      await this.admin.transfer(await this.idOf(member));
    } catch (error) {
      throw new Error(`${String(error)}, to ${member.kind}\n${this.#said}`, { cause: error });
    }
    assert.equal((await this.leader()).address, member.address);
  }

  /**
   * Makes another member the leader, by transfer or, failing that, by election. Debian's node sometimes segfaults when it
   * transfers leadership under load, even to another C node.
   */
  async handOver(from: Member, to: Member): Promise<void> {
    try {
      await this.admin.transfer(await this.idOf(to));
    } catch (error) {
      // A C leader demotes a fourth voter within 30 s.
      const isRefused = from.kind === 'c' && error instanceof DqliteError && error.code === 'SQLITE';
      if (isRefused && (await this.#roleOf(to.address)) !== 'voter') {
        await this.#promote(to.address);
        return this.handOver(from, to);
      }
      // The connection is lost shortly before the process exit is reported.
      const isLost = error instanceof DqliteError && error.code === 'CONNECTION';
      if (from.kind !== 'c' || !isLost) throw error;
      const { signal } = await from.process.child.end(CRASH_MS);
      assert.equal(signal, 'SIGSEGV');
    }
    assert.notEqual(await this.leader(), from);
  }

  async remove(member: Member): Promise<void> {
    const id = await this.idOf(member);
    await this.eventually(`${member.address} is removed`, async () => {
      const isMember = (await this.admin.servers()).some(server => server.id === id);
      if (isMember) await this.admin.remove(id);
      return true;
    });
    await this.kill(member);
  }

  /** Kills a process abruptly, as in a power failure. Its member stays in the configuration. */
  async kill(member: Member): Promise<void> {
    await member.process.kill();
    this.members.splice(this.members.indexOf(member), 1);
  }

  /** Kills and restarts one of our nodes. */
  async restart(member: Member): Promise<void> {
    const id = await this.idOf(member);
    await member.process.kill();
    member.process = await this.serve(id, member.address);
  }

  /** Stops a member's process, and starts the other implementation on its directory. */
  async exchange(member: Member): Promise<Member> {
    const servers = await this.admin.servers();
    const self = servers.find(({ address }) => address === member.address)!;
    await this.kill(member);
    const { id, address } = self;
    let process: CNode | ServedNode;
    if (member.kind === 'c') {
      process = await this.serve(id, address);
    } else {
      const folder = dataFolder(this.base, address);
      const roles = ['voter', 'standby', 'spare'];
      const list = servers.map(
        one => `- Address: ${one.address}\n  ID: ${one.id}\n  Role: ${roles.indexOf(one.role)}\n`,
      );
      writeFileSync(path.join(folder, 'info.yaml'), `Address: ${address}\nID: ${id}\nRole: 0\n`);
      writeFileSync(path.join(folder, 'cluster.yaml'), list.join(''));
      process = await CNode.join(this.#scope, this.base, address, id);
    }
    const successor = new Member(member.kind === 'c' ? 'ours' : 'c', process, address);
    this.members.push(successor);
    return successor;
  }

  /** Returns a client that searches for the leader among the current members. */
  async client(database: string, servers: readonly string[] = this.addresses): Promise<Client> {
    const db = await connect({ servers, database, acquireTimeoutMs: ELECTION_MS });
    this.#scope.after(() => db.close({ timeoutMs: 100 }));
    return db;
  }

  /** Waits until all members have the same rows, and returns them as SQL. */
  async sameEverywhere(database: string): Promise<string> {
    const texts = new Map<string, string>();
    try {
      await this.eventually(
        `${database} is the same on all members`,
        async () => {
          for (const member of this.members) texts.set(member.address, await this.content(member, database));
          return new Set(texts.values()).size === 1;
        },
        CATCH_UP_MS,
      );
    } catch (error) {
      const shown = [...texts].map(
        ([address, text]) => `--- ${address}: ${text.length} characters\n${text.slice(0, 500)}`,
      );
      throw new Error(`${String(error)}\n${shown.join('\n')}`, { cause: error });
    }
    return [...texts.values()][0]!;
  }

  content({ address }: Member, database: string): Promise<string> {
    return contentOf(this.#scope, address, database, temporaryDirectory(this.#scope));
  }
}

/** Returns one member's database as SQL, after `PRAGMA integrity_check`. Writes the member's files below `base`. */
export async function contentOf(scope: Scope, address: string, database: string, base: string): Promise<string> {
  const connection = await Connection.connect(address);
  const request = { kind: 'dump', name: new TextEncoder().encode(database) } as const;
  const answer = await connection.call(request).finally(() => connection.close());
  assert.ok(answer.kind === 'files', answer.kind);
  const folder = mkdtempSync(path.join(base, 'dump-'));
  for (const { name, content } of answer.files) {
    writeFileSync(path.join(folder, new TextDecoder().decode(name)), content);
  }
  const { code, stdout, stderr } = await run(scope, 'sqlite3', [path.join(folder, database)], {
    input: 'PRAGMA integrity_check;\n.dump\n',
  });
  assert.equal(code, 0, stderr);
  assert.match(stdout, /^ok\n/, `${database} on ${address}`);
  return stdout;
}
