/**
 * The ways in which the application reaches its database: statements, scripts, default and optimistic transactions,
 * Drizzle, the JSON API and Hrana over WebSocket. None of them retries a call itself.
 *
 * Two clients have a long `busyTimeoutMs`, and one of them has fewer connections than writers. HTTP is unencrypted, and
 * is drained from a node before it stops, as behind a load balancer.
 */

import { eq, sql } from 'drizzle-orm';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { DqliteError, type Client } from '../../src/client/index.ts';
import { drizzle } from '../../src/drivers/drizzle/index.ts';
import { ask, execute } from '../support/http/http.ts';
import { HranaClient, SocketClosed } from '../support/http/websocket.ts';
import { DATABASE, HTTP_TOKEN, LONG_DEADLINE_MS, type Deployment } from './deployment.ts';
import { insertChild, insertTicket, selectTicket, type Committed, type Ticket } from './tickets.ts';

export interface Caller {
  readonly name: string;
  /** The number of concurrent writers. Default 1. */
  readonly writers?: number;
  readonly usesWebSocket?: boolean;
  /** Errors that the manual rules out for a caller with these options, whatever the procedure. */
  readonly neverFailsWith?: readonly string[];
  write(ticket: Ticket): Promise<unknown>;
  /** Returns the tickets with this key. */
  read(key: string): PromiseLike<readonly unknown[]>;
}

export interface Failure {
  readonly code: string;
  readonly message: string;
  readonly committed: Committed | undefined;
}

/** The code of a request whose WebSocket closed before the response. */
export const SOCKET_CLOSED = 'closed socket';

class HttpError extends Error implements Failure {
  readonly code: string;
  readonly committed: Committed;

  constructor({ code, message }: Omit<Failure, 'committed'>) {
    super(message);
    this.code = code;
    this.committed = code === 'OUTCOME_UNKNOWN' ? 'unknown' : false;
  }
}

export function failureOf(error: unknown): Failure {
  if (error instanceof HttpError) return error;
  if (error instanceof SocketClosed) return { code: SOCKET_CLOSED, message: error.message, committed: 'unknown' };
  if (error instanceof DqliteError) {
    const { code, sqliteName, message, committed } = error;
    return { code: code === 'SQLITE' ? sqliteName! : code, message, committed };
  }
  // Drizzle wraps the errors of statements.
  if (error instanceof Error && error.cause !== undefined) return failureOf(error.cause);
  return { code: 'exception', message: String(error), committed: 'unknown' };
}

type Calls = Pick<Caller, 'read' | 'write'>;

interface Rows {
  readonly rows: readonly unknown[];
}

function statements(db: Client): Calls {
  return { read: key => db.query(selectTicket(key)), write: ticket => db.exec(insertTicket(ticket)) };
}

function scripts(db: Client): Calls {
  return { ...statements(db), write: ticket => db.exec(['BEGIN', ...insertChild(ticket), 'COMMIT'].join('; ')) };
}

function transactions(db: Client): Calls {
  return {
    ...statements(db),
    write: ticket =>
      db.transaction(async tx => {
        for (const statement of insertChild(ticket)) await tx.exec(statement);
      }),
  };
}

function orm(client: Client): Calls {
  const db = drizzle(client);
  const comments = sqliteTable('comment', { ticket: integer() });
  const tickets = sqliteTable('ticket', {
    id: integer().primaryKey(),
    key: text(),
    parent: text(),
    children: integer().default(0),
  });
  return {
    read: key => db.select().from(tickets).where(eq(tickets.key, key)),
    write: ticket =>
      db.transaction(async tx => {
        const [inserted] = await tx.insert(tickets).values(ticket).returning({ id: tickets.id });
        await tx.insert(comments).values({ ticket: inserted!.id });
        await tx
          .update(tickets)
          .set({ children: sql`children + 1` })
          .where(eq(tickets.key, ticket.parent));
      }),
  };
}

function jsonApi(deployment: Deployment): Calls {
  const post = async (endpoint: string, request: object): Promise<unknown> => {
    const body = JSON.stringify(request);
    const headers = { authorization: `Bearer ${HTTP_TOKEN}` };
    const response = await deployment.balance(address => ask(address, `/${DATABASE}/${endpoint}`, { body, headers }));
    if (response.status !== 200) throw new HttpError(JSON.parse(response.text) as Failure);
    return JSON.parse(response.text);
  };
  return {
    read: async key => ((await post('query', { sql: selectTicket(key) })) as Rows).rows,
    write: ticket => post('batch', { statements: insertChild(ticket) }),
  };
}

/**
 * Returns a function that runs one statement at a time. Like libSQL's client, it opens a stream for each statement, and
 * reconnects if its socket has closed.
 */
function hranaSocket(deployment: Deployment): (statement: string) => Promise<readonly unknown[]> {
  let current: HranaClient | undefined;
  let streamCount = 0;
  const open = async (address: string): Promise<HranaClient> => {
    const client = new HranaClient(deployment.scope, address);
    await client.send({ type: 'hello', jwt: HTTP_TOKEN });
    const { error } = await client.next();
    if (error !== undefined) throw new HttpError(error);
    return client;
  };
  return async statement => {
    if (current?.isOpen !== true) current = await deployment.balance(open);
    const client = current;
    const streamId = ++streamCount;
    const requests = [{ type: 'open_stream' }, execute(statement), { type: 'close_stream' }];
    await client.send(...requests.map(request => client.request({ ...request, stream_id: streamId })));
    for (;;) {
      const { error, response } = await client.next(LONG_DEADLINE_MS);
      if (error !== undefined) throw new HttpError(error);
      if (response!.type === 'execute') return (response!.result as Rows).rows;
    }
  };
}

function webSockets(deployment: Deployment): Calls {
  const reader = hranaSocket(deployment);
  const writer = hranaSocket(deployment);
  return { read: key => reader(selectTicket(key)), write: ticket => writer(insertTicket(ticket)) };
}

/** Returns the callers that work during the procedures. */
export async function activeCallers(deployment: Deployment): Promise<Caller[]> {
  const db = await deployment.connect();
  const optimistic = await deployment.connect({ optimistic: true });
  const patient = await deployment.connect({ busyTimeoutMs: LONG_DEADLINE_MS });
  // Its writes wait on the server, so they keep their connections for as long as the lock is held.
  const smallPool = await deployment.connect({
    lockTimeoutMs: LONG_DEADLINE_MS,
    busyTimeoutMs: LONG_DEADLINE_MS,
    maxConnections: 2,
  });
  return [
    { name: 'statement', ...statements(db) },
    { name: 'transaction', ...transactions(db) },
    { name: 'script', ...scripts(db) },
    { name: 'Drizzle', ...orm(db) },
    { name: 'optimistic', ...transactions(optimistic), neverFailsWith: ['SQLITE_ABORT_ROLLBACK'] },
    { name: 'patient script', ...scripts(patient), neverFailsWith: ['SQLITE_BUSY'] },
    { name: 'patient small pool', ...statements(smallPool), neverFailsWith: ['SQLITE_BUSY'], writers: 3 },
    { name: 'HTTP', ...jsonApi(deployment) },
    { name: 'WebSocket', ...webSockets(deployment), usesWebSocket: true },
  ];
}

/** Returns the callers that keep their connections open during the procedures, and work only between them. */
export async function idleCallers(deployment: Deployment): Promise<Caller[]> {
  return [
    { name: 'idle script', ...scripts(await deployment.connect()) },
    { name: 'idle WebSocket', ...webSockets(deployment) },
  ];
}
