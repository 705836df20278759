/** Three simulated servers that fail at random, and record what was committed. */

import type { SeededRandom } from '../../../src/base/lib/random.ts';
import type { WireRequest, WireResponse } from '../../../src/protocol/wire/index.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { busy, leadershipLost, notLeader, type FakeServer, type Reaction } from './fake-server.ts';
import { SimulatedServers } from './simulated-servers.ts';

const TROUBLE_CHANCE = 0.15;

const failure = (code: number, message: string): WireResponse => ({ kind: 'failure', code, message });
const noDatabase = failure(12, 'no database opened');
/** SQLite rolls the transaction back by itself. */
const full = failure(13, 'database or disk is full');

/** The server-side state of one connection: its transaction and its prepared statements. */
class FakeSession {
  readonly statements: string[] = [];
  /** Writes of the open transaction. */
  writes: string[] | undefined = undefined;
  /** How many writes there were at each savepoint. */
  readonly #savepoints = new Map<string, number>();
  /** The server has lost leadership and closed the database. */
  isLost = false;

  /** Runs SQL. Returns the committed writes, or the failure. */
  run(sql: string): readonly string[] | WireResponse {
    const committed: string[] = [];
    for (const statement of sql.split('\n;\n')) {
      const answer = this.#runOne(statement);
      if ('kind' in answer) return answer;
      committed.push(...answer);
    }
    return committed;
  }

  #runOne(sql: string): readonly string[] | WireResponse {
    const [verb, second, third] = sql.split(' ');
    const { writes } = this;
    if (verb === 'BEGIN') {
      if (writes !== undefined) return failure(1, 'cannot start a transaction within a transaction');
      this.writes = [];
    } else if (verb === 'SAVEPOINT') {
      this.writes ??= [];
      this.#savepoints.set(second!, this.writes.length);
    } else if (verb === 'ROLLBACK' && second === 'TO') {
      if (writes === undefined) return failure(1, `no such savepoint: ${third}`);
      writes.length = this.#savepoints.get(third!)!;
    } else if (verb === 'COMMIT' || verb === 'ROLLBACK') {
      if (writes === undefined) return failure(1, `cannot ${verb.toLowerCase()} - no transaction is active`);
      this.writes = undefined;
      if (verb === 'COMMIT') return writes;
    } else if (verb === 'INSERT') {
      if (writes === undefined) return [sql];
      writes.push(sql);
    }
    return [];
  }
}

export class Disorder {
  readonly servers: SimulatedServers;
  readonly random: SeededRandom;
  /** How often each write was committed. */
  readonly commits: Map<string, number> = new Map();
  /** How often each poison read has made a server disconnect. */
  readonly hangUps: Map<string, number> = new Map();
  readonly #hanging = new Set<FakeServer>();
  readonly #sessions = new WeakMap<object, FakeSession>();
  #isCalm = false;

  private constructor(servers: SimulatedServers, random: SeededRandom) {
    this.servers = servers;
    this.random = random;
    for (const server of servers.list) {
      server.react = (request, sql, connection) => this.#react(server, request, sql, connection);
    }
  }

  static async start(seed: number): Promise<Disorder> {
    return new Disorder(await SimulatedServers.start(3, seed), randomStreamFor(seed, 'disorder'));
  }

  #react(server: FakeServer, request: WireRequest, text: string, connection: object): Reaction {
    if (this.#hanging.has(server)) return 'silence';
    const leads = server.leader === server.address;
    if (request.kind === 'open') {
      this.#sessions.set(connection, new FakeSession());
      return leads ? 'default' : notLeader;
    }
    const session = this.#sessions.get(connection);
    if (session === undefined) return 'default';
    switch (request.kind) {
      case 'prepare': {
        if (!leads) return this.#lose(session, notLeader);
        const statement = session.statements.push(text) - 1;
        return { kind: 'stmt', database: 0, statement, parameterCount: 0, tailOffset: undefined };
      }
      case 'exec':
      case 'query':
        return leads ? this.#run(session, session.statements[request.statement]!) : this.#lose(session, notLeader);
      case 'execSql':
      case 'querySql':
        return leads ? this.#run(session, text) : this.#lose(session, notLeader);
      default:
        return 'default';
    }
  }

  #lose(session: FakeSession, answer: WireResponse): WireResponse {
    session.isLost = true;
    session.writes = undefined;
    return answer;
  }

  #run(session: FakeSession, sql: string): Reaction {
    const { random } = this;
    if (session.isLost) return noDatabase;
    if (sql.includes('poison')) {
      count(this.hangUps, sql);
      return 'hang up';
    }
    const isTroubled = !this.#isCalm && random.chance(TROUBLE_CHANCE);
    const trouble = isTroubled ? random.pick(['before', 'after'] as const) : undefined;
    if (trouble === 'before') {
      const reaction = random.pick(['hang up', 'silence', busy, notLeader, full] as const);
      if (reaction === notLeader) return this.#lose(session, notLeader);
      if (reaction === full) session.writes = undefined;
      return reaction;
    }
    const outcome = session.run(sql);
    if ('kind' in outcome) return outcome;
    for (const write of outcome) count(this.commits, write);
    if (trouble === 'after' && !sql.startsWith('SELECT')) {
      return random.chance(0.5) ? 'hang up' : this.#lose(session, leadershipLost);
    }
    return sql.includes('endless') ? 'endless' : 'default';
  }

  /** Applies a random event to the servers. */
  change(): void {
    const { random, servers } = this;
    const server = random.pick(servers.list);
    const changes = [
      () => servers.elect(random.pick(['', ...servers.addresses])),
      () => servers.elect(server.address),
      () => server.hangUp(),
      () => void server.stop(),
      () => void server.restart(),
      () => this.#hanging.add(server),
      () => this.#hanging.delete(server),
    ];
    random.pick(changes)();
  }

  /** Ends all faults. */
  calm(): void {
    this.#isCalm = true;
    // Hanging requests will never get a response.
    for (const server of this.#hanging) server.hangUp();
    this.#hanging.clear();
    for (const server of this.servers.list) void server.restart();
    this.servers.elect(this.random.pick(this.servers.addresses));
  }
}

function count(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}
