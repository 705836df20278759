/** Compile-time tests of the public types. If this file does not compile, the API has changed. */

import { test } from 'node:test';
import type { Logger, NodeEvent, NodeMetrics, NodeOptions } from 'dqlite-node';
import { DqliteError as NodeError, BOOTSTRAP_IDS, Node } from 'dqlite-node';
import type {
  Client,
  Cluster,
  DatabaseFile,
  ErrorCode,
  ExecResult,
  Fragment,
  PoolState,
  Query,
  QueryResult,
  Reserved,
  Row,
  Server,
  ServerDescription,
  Statement,
  Transaction,
  Value,
} from 'dqlite-node/client';
import { administer, connect, DqliteError, sql } from 'dqlite-node/client';

type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;

/** Compiles only if the type of the value is exactly this. */
function expectType<Expected>() {
  return <Actual>(_value: Actual, ..._proof: Same<Actual, Expected> extends true ? [] : ['types differ']): void => {};
}

interface User {
  id: number;
  name: string | null;
}

/** None of these is ever called. */
const compiled = {
  async once(db: Client): Promise<void> {
    expectType<User>()(await db.once('key', async (): Promise<User> => ({ id: 1, name: null })));
    expectType<Row | undefined>()(await db.once('key', tx => tx.sql`SELECT 1`.first()));
    expectType<void>()(await db.once('key', async () => {}));
    expectType<unknown>()(await db.once<unknown>('key', async () => 1));
    const literal: { state: 'paid' } = await db.once('key', async () => ({ state: 'paid' }));
    const generic = <T>(work: (tx: Transaction) => Promise<T>): Promise<T> => db.once('key', work);
    const bounded = <T extends { id: number }>(row: T): Promise<T[]> => db.once('key', async () => [row]);
    const explicit = <T>(work: () => Promise<T>): Promise<T> => db.once<T>('key', work);
    interface Tree {
      readonly children: readonly Tree[];
      note?: string;
      data: unknown;
    }
    expectType<Tree>()(await db.once('key', async () => ({}) as Tree));
    const inferred: { state: 'paid'; rows: User[] } = await db.once('key', async tx => ({
      state: 'paid',
      rows: await tx.query('SELECT 1'),
    }));
    const passed = <T>(work: (tx: Transaction) => Promise<T>): Promise<T> => db.once('key', tx => work(tx));
    const stored: { at: string } = await db.once('key', async tx => ({ at: new Date(tx.server) }));
    // @ts-expect-error -- it is a string
    const date: { at: Date } = await db.once('key', async tx => ({ at: new Date(tx.server) }));
    type Document = string | number | null | Document[] | { [key: string]: Document };
    expectType<Document>()(await db.once('key', async (): Promise<Document> => 1));
    type Nested = Date | Nested[];
    await db.once('key', async (): Promise<Nested> => []);
    const pair: [number, string] = await db.once('key', async tx => [1, tx.server]);
    void [pair, inferred, passed, stored, date, literal, generic, bounded, explicit];

    // A value that JSON converts gets the converted type.
    expectType<string>()(await db.once('key', async () => new Date()));
    expectType<{ at: string | null; id: number }[]>()(
      await db.once('key', async tx => tx.sql<{ at: Date | null; id: number }>`SELECT 1`),
    );
    expectType<{ at?: string }>()(await db.once<{ at?: Date }>('key', async () => ({})));
    expectType<{ id: number }>()(await db.once('key', async () => ({ id: 1, total: () => 1 })));
    expectType<{ tags: Record<string, never> }>()(await db.once('key', async () => ({ tags: new Set([1]) })));
    expectType<number | string>()((await db.once('key', tx => tx.exec('INSERT'))).lastInsertId);
  },

  async returnedQueries(db: Client, outer: Transaction): Promise<void> {
    expectType<[User[], Row[]]>()(await db.transaction(tx => [tx.sql<User>`SELECT 1`, tx.query('DELETE')]));
    expectType<(User[] | number)[]>()(await db.transaction(async tx => [tx.sql<User>`SELECT 1`, 1], { retries: 1 }));
    expectType<readonly [User[], 1]>()(await db.transaction(async tx => [tx.sql<User>`SELECT 1`, 1] as const));
    expectType<User[][]>()(await db.once('key', async tx => [tx.sql<User>`SELECT 1`]));
    expectType<ReturnType<typeof JSON.parse>>()(await db.transaction(async () => JSON.parse('')));
    expectType<ReturnType<typeof JSON.parse>[]>()(await db.transaction(async () => [JSON.parse('')]));
    expectType<Row[][]>()(await db.transaction(tx => [1, 2].map(id => tx.sql`DELETE ${id}`)));
    expectType<(Row[] | null)[]>()(await db.transaction(tx => [1, 2].map(id => (id > 1 ? tx.sql`DELETE` : null))));
    expectType<[User[]]>()(await outer.transaction(tx => [tx.sql<User>`SELECT 1`]));
    expectType<[{ at: string }[]]>()(await db.once('key', tx => [tx.sql<{ at: Date }>`SELECT 1`]));

    const either = db as Client | Transaction;
    expectType<number>()(await either.transaction(async () => 1));
    expectType<[User[]]>()(await either.transaction(tx => [tx.sql<User>`SELECT 1`]));

    // Other arrays keep their types.
    expectType<(string | number)[]>()(await db.transaction(async tx => [1, tx.server]));
    expectType<(string | number)[]>()(await db.transaction(async () => [1, 'a']));
    expectType<(string | number)[]>()(await db.once('key', async tx => [1, tx.server]));
    expectType<{ at: string[] }>()(await db.transaction(async tx => ({ at: [tx.server] })));
    expectType<string[][]>()(await db.transaction(async tx => [[tx.server]]));
    expectType<readonly [1, string]>()(await db.transaction(async tx => [1, tx.server] as const));
    expectType<Promise<ExecResult>[]>()(await db.transaction(async tx => [tx.exec('DELETE')]));
    expectType<User[]>()(await db.transaction(tx => tx.sql<User>`SELECT 1`));
    expectType<User[]>()(await db.transaction<User[]>(async () => []));
    expectType<unknown[]>()(await db.transaction(async (): Promise<unknown[]> => []));
    const generic = <T>(work: (tx: Transaction) => Promise<T>): Promise<T> => db.transaction(work);
    const list = <T>(work: (tx: Transaction) => Promise<T[]>): Promise<T[]> => db.transaction(tx => work(tx));
    const literal: 'paid'[] = await db.transaction(async tx => (tx.server ? ['paid'] : []));
    const pair: [number, 'a'] = await db.transaction(async tx => [tx.server.length, 'a']);
    const state: { is: 'paid' } = await db.transaction(async tx => (tx.server ? { is: 'paid' } : { is: 'paid' }));
    void [generic, list, literal, pair, state];
  },

  async connecting(db: Client): Promise<void> {
    expectType<Promise<Client>>()(connect({ servers: ['a:1'], database: 'x' }));
    const options = { integers: 'bigint', dates: 'date', timeoutMs: 1, minConnections: 1, maxConnections: 2 } as const;
    expectType<Client>()(await connect({ servers: ['a:1'], database: 'x', ...options }));
    expectType<string | undefined>()(db.server);
    expectType<PoolState>()(db.pool);
    expectType<void>()(await db.close());
    await using closed = await connect({ servers: ['a:1'], database: 'x' });
    void closed;
    // @ts-expect-error a database is needed
    void connect({ servers: ['a:1'] });
    // @ts-expect-error misspelt
    void connect({ servers: ['a:1'], database: 'x', maxConnection: 1 });
    // @ts-expect-error there are number, bigint and string
    void connect({ servers: ['a:1'], database: 'x', integers: 'text' });
  },

  async templates(db: Client): Promise<void> {
    expectType<Row[]>()(await db.sql`SELECT 1`);
    expectType<User[]>()(await db.sql<User>`SELECT ${1}, ${'a'}, ${null}, ${1n}, ${new Date()}, ${new Uint8Array()}`);
    expectType<User | undefined>()(await db.sql<User>`SELECT 1`.first());
    expectType<ExecResult>()(await db.sql`DELETE FROM t`.run());
    expectType<QueryResult<User>>()(await db.sql<User>`SELECT 1`.result());
    expectType<Fragment>()(sql`a = ${1} ${sql.list([1, [2, 'x']])} ${sql.identifier('a')} ${db.sql`SELECT 1`}`);
    expectType<Fragment>()(sql.join([sql`a`, db.sql.raw('b')], ' AND '));
    // @ts-expect-error undefined is not a value
    void db.sql`SELECT ${undefined}`;
    // @ts-expect-error an array needs list()
    void db.sql`SELECT ${[1]}`;
    // @ts-expect-error text is no fragment
    void sql.join(['a', 'b']);
  },

  async options(db: Client): Promise<void> {
    expectType<null | number | bigint | string | boolean | Uint8Array | Date>()({} as Row[string]);
    expectType<Row[]>()(await db.query('SELECT ?', [1]));
    expectType<User[]>()(await db.query<User>('SELECT ?', [1], { integers: 'number' }));
    expectType<Value[][]>()(await db.query('SELECT ?', [1], { rows: 'array' }));
    expectType<Value[][]>()(await db.query('SELECT ?', [1], { rows: 'array', integers: 'bigint' }));
    expectType<QueryResult<Value[]>>()(await db.query('SELECT 1', [], { rows: 'array' }).result());
    // The integer mode does not affect types: callers that request bigints declare them.
    expectType<{ n: bigint }[]>()(await db.query<{ n: bigint }>('SELECT 1 AS n', [], { integers: 'bigint' }));
    expectType<Query<User>>()(db.sql<User>`SELECT 1`.with({ timeoutMs: 1, signal: new AbortController().signal }));
    expectType<Value[][]>()(await db.sql<User>`SELECT 1`.with({ rows: 'array' }));
    expectType<Query<User>>()(db.sql<User>`SELECT 1`.with({ rows: 'object' }));
    expectType<Query<Row>>()(db.query('SELECT 1', [], { rows: 'array' }).with({ rows: 'object' }));
    // @ts-expect-error an object is not a value
    void db.query('SELECT ?', [{}]);
    // @ts-expect-error there are objects and arrays
    void db.query('SELECT 1', [], { rows: 'arrays' });
    // @ts-expect-error misspelt
    void db.sql`SELECT 1`.with({ timeout: 1 });
  },

  async statements(db: Client): Promise<void> {
    expectType<Statement<Row>>()(db.prepare('SELECT 1'));
    expectType<Statement<User>>()(db.prepare<User>('SELECT 1', { integers: 'number' }));
    expectType<User[]>()(await db.prepare<User>('SELECT 1').query([1]));
    expectType<User | undefined>()(await db.prepare<User>('SELECT 1').query([1], { timeoutMs: 1 }).first());
    expectType<ExecResult>()(await db.prepare('DELETE FROM t').run([1]));
    expectType<Statement<Value[]>>()(db.prepare('SELECT 1', { rows: 'array' }));
    expectType<Query<Value[]>>()(db.prepare<User>('SELECT 1').query([1], { rows: 'array' }));
    expectType<Query<User>>()(db.prepare<User>('SELECT 1').query([1], { rows: 'object' }));
    expectType<Query<Row>>()(db.prepare('SELECT 1', { rows: 'array' }).query([1], { rows: 'object' }));
    using statement = db.prepare('SELECT 1');
    // @ts-expect-error what rows are is not for a statement without rows
    void statement.run([1], { rows: 'array' });
  },

  async streams(db: Client): Promise<void> {
    for await (const user of db.sql<User>`SELECT 1`) expectType<User>()(user);
    for await (const row of db.sql`SELECT 1`.with({ rows: 'array' })) expectType<Value[]>()(row);
    for await (const user of db.prepare<User>('SELECT 1').query()) expectType<User>()(user);
  },

  async writing(db: Client): Promise<void> {
    const { rowsAffected, lastInsertId } = await db.exec('DELETE FROM t WHERE a = ?', [1], { timeoutMs: 1 });
    expectType<number>()(rowsAffected);
    expectType<bigint>()(lastInsertId);
    expectType<ExecResult>()(await db.batch(['a', { sql: 'b', parameters: [1] }, sql`c ${1}`, db.sql`d`]));
    // @ts-expect-error misspelt
    void db.batch([{ sql: 'b', params: [1] }]);
  },

  async transactions(db: Client, transaction: Transaction): Promise<void> {
    expectType<number>()(await db.transaction(async inner => (await inner.sql<User>`SELECT 1`).length, { retries: 1 }));
    expectType<User[]>()(await transaction.query<User>('SELECT 1'));
    expectType<string>()(await transaction.transaction(async inner => inner.server));
    expectType<ExecResult>()(await transaction.batch(['a']));
    expectType<Reserved>()(await db.reserve());
    // @ts-expect-error there is no such mode
    void db.transaction(async () => {}, { mode: 'exclusive' });
    // @ts-expect-error the function gives a promise
    void db.transaction(() => 1);
  },

  errors(error: DqliteError): void {
    expectType<ErrorCode>()(error.code);
    expectType<boolean | 'unknown' | undefined>()(error.committed);
    expectType<string | undefined>()(error.hint);
    expectType<number | undefined>()(error.sqliteCode);
    expectType<string | undefined>()(error.sqliteName);
    expectType<string | undefined>()(error.sql);
    expectType<DqliteError>()(new DqliteError('SQLITE', 'x', { hint: 'y' }));
    expectType<typeof DqliteError>()(NodeError);
    // @ts-expect-error the codes are a closed set
    void (error.code === 'BUSY');
  },

  async cluster({ cluster }: Client): Promise<void> {
    expectType<Cluster>()(cluster);
    expectType<Cluster>()(administer({ servers: ['a:1'], connectTimeoutMs: 1 }));
    expectType<Server[]>()(await cluster.servers());
    expectType<'voter' | 'standby' | 'spare'>()((await cluster.servers())[0]!.role);
    expectType<{ readonly id: bigint; readonly address: string }>()(await cluster.leader({ timeoutMs: 1 }));
    expectType<void>()(await cluster.add({ id: 2n, address: 'a:2', role: 'standby' }));
    expectType<void>()(await cluster.assign(2n, 'voter'));
    expectType<void>()(await cluster.transfer());
    expectType<void>()(await cluster.remove(2n));
    expectType<ServerDescription>()(await cluster.describe('a:1'));
    expectType<DatabaseFile[]>()(await cluster.dump('x'));
    // @ts-expect-error ids are bigints
    void cluster.remove(2);
    // @ts-expect-error there is no such role
    void cluster.assign(2n, 'idle');
  },

  async node(options: NodeOptions, logger: Logger): Promise<void> {
    const node = await Node.start({
      id: BOOTSTRAP_IDS[0]!,
      address: 'a:1',
      directory: 'x',
      logger,
      engine: { maxStepMs: 1 },
    });
    expectType<Promise<Node>>()(Node.start(options));
    expectType<bigint>()(node.id);
    expectType<string>()(node.boundAddress);
    expectType<boolean>()(node.isLeader);
    expectType<bigint | undefined>()(node.leader?.id);
    expectType<'voter' | 'standby' | 'spare' | undefined>()(node.role);
    expectType<boolean>()(await node.handover());
    expectType<NodeMetrics>()(node.metrics());
    expectType<number>()(node.metrics().commitIndex);
    for await (const event of node.events()) {
      expectType<NodeEvent>()(event);
      if (event.kind === 'role') expectType<'follower' | 'candidate' | 'leader'>()(event.role);
      else if (event.kind === 'leader') expectType<string | undefined>()(event.leader?.address);
      else expectType<readonly Server[]>()(event.configuration.servers);
    }
    expectType<void>()(await node.close());
    // @ts-expect-error an id is a bigint
    void Node.start({ id: 1, address: 'a:1', directory: 'x' });
    // @ts-expect-error misspelt
    void Node.start({ id: 1n, address: 'a:1', directory: 'x', latency: 1 });
  },
};

test('the public types match their expected definitions', () => {
  void compiled;
});
