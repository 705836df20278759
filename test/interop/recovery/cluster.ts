/** Three nodes with fixed parts, so that a fault affects every kind of integration in the same way. */

import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { connect, DqliteError, type Client } from '../../../src/client/index.ts';
import { WRITE_IDLE_TIMEOUT_MS } from '../../../src/node/http/hrana/requests.ts';
import { Child } from '../../support/child.ts';
import { AnyCluster } from '../../support/cluster/cluster.ts';
import { freePorts } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { DEADLINE_MS, until } from '../../support/wait.ts';

const NODE_PROCESS = fileURLToPath(new URL('./node-process.js', import.meta.url));

interface Member {
  readonly address: string;
  readonly directory: string;
  process?: Child;
}

export class FaultyCluster extends AnyCluster {
  override readonly members: readonly Member[];
  /** The node that the embedded drivers share as secondary processes. It never stops, because one of them would take it over. */
  readonly local: Member;
  /** Leads after `heal`. */
  readonly leader: Member;
  /** The follower that serves HTTP. */
  readonly gateway: Member;
  readonly httpAddress: string;

  private constructor(scope: Scope, firstPort: number) {
    super(scope);
    const directory = temporaryDirectory(scope);
    const member = (i: number): Member => ({
      address: `127.0.0.1:${firstPort + i}`,
      directory: path.join(directory, `${i}`),
    });
    [this.local, this.leader, this.gateway] = [member(0), member(1), member(2)];
    this.members = [this.local, this.leader, this.gateway];
    this.httpAddress = `127.0.0.1:${firstPort + 3}`;
  }

  static async start(scope: Scope): Promise<FaultyCluster> {
    const cluster = new FaultyCluster(scope, await freePorts(4));
    const started = cluster.#startMissing();
    await until(() => succeeds(cluster.admin.bootstrap()), 'the cluster is bootstrapped');
    await started;
    await cluster.heal();
    return cluster;
  }

  /** Returns a client that closes at the end of `scope`, which is shorter than the cluster's. */
  async connect(scope: Scope, database: string, lockTimeoutMs: number): Promise<Client> {
    const client = await connect({ servers: this.servers, database, lockTimeoutMs, acquireTimeoutMs: DEADLINE_MS });
    scope.after(() => client.close({ timeoutMs: 100 }));
    return client;
  }

  async kill(...members: readonly Member[]): Promise<void> {
    for (const { process } of members) process!.signal('SIGKILL');
    for (const { process } of members) await process!.end();
  }

  /** Restarts the nodes that were killed, and waits until `leader` leads three voters. */
  async heal(): Promise<void> {
    await this.#startMissing();
    const { admin, leader } = this;
    const isHealed = async (): Promise<boolean> => {
      const voters = (await admin.servers()).filter(({ role }) => role === 'voter');
      if (voters.length < this.members.length) return false;
      if ((await admin.leader()).address === leader.address) return true;
      await succeeds(admin.transfer(voters.find(({ address }) => address === leader.address)!.id));
      return false;
    };
    await until(isHealed, `${leader.address} leads`);
  }

  async #startMissing(): Promise<void> {
    const missing = this.members.filter(({ process }) => process?.hasExited !== false);
    await Promise.all(missing.map(member => this.#start(member)));
  }

  async #start(member: Member): Promise<void> {
    const { address, directory } = member;
    const options = {
      ...{ address, directory, join: this.servers, engine: { transactionIdleTimeoutMs: WRITE_IDLE_TIMEOUT_MS } },
      ...(member === this.gateway && { http: { address: this.httpAddress } }),
    };
    member.process = new Child(this.scope, process.execPath, [NODE_PROCESS, JSON.stringify(options)]);
    await member.process.line(/^ready$/);
  }
}

async function succeeds(call: Promise<unknown>): Promise<boolean> {
  try {
    await call;
    return true;
  } catch (error) {
    if (error instanceof DqliteError) return false;
    throw error;
  }
}
