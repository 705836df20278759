/** Serves the administrative requests of the console and of scripts. */

import { statisticsFilterError, type StatisticsFilter } from '../../../base/lib/statement-statistics.ts';
import {
  describeDatabases,
  SqlError,
  ActivityMonitor,
  reportStatistics,
  type Engine,
} from '../../../core/engine/index.ts';
import { mayReadDetails, redactApplication } from '../../report/redaction.ts';
import { HttpFailure, invalidRequest } from '../failure.ts';
import { changeMembers, authorize, type AdministeredNode } from './membership.ts';
import { withJsonBody, type HttpMemoryBudget } from '../body.ts';
import { searchParamsOf, sendText, type HttpExchange } from '../exchange.ts';
import { NO_BODY, type LeaderRouter, type LeadershipNode } from '../forwarding/leadership.ts';
import { databaseKey } from '../hrana/requests.ts';
import { stringField, type JsonFields } from '../shape.ts';
import { waitUntilSendable } from '../statement.ts';

/** What the administrative routes need from the node. */
export interface AdminNode extends LeadershipNode {
  addressOf(id: bigint): string | undefined;
  /** Returns this node's metrics since a given time, as JSON. */
  metricHistory(afterMs: number): string;
  /** Returns this node's log messages whose timestamp (`at`) is greater than `after`, as JSON. */
  events(after: number): string;
  administration(): AdministeredNode;
  /** False if the cluster may have permissions that this node does not receive, because it is a spare. */
  knowsPermissions(): boolean;
}

/** What the client may do. The last three apply to the database in the request. */
export type ClientAccess = Readonly<Record<'admin' | 'readAll' | 'ownsAny' | 'read' | 'write' | 'owner', boolean>>;

export class AdminRoutes {
  readonly #node: AdminNode;
  readonly #leaderRouter: LeaderRouter;
  readonly #memory: HttpMemoryBudget;
  readonly #activities: ActivityMonitor;

  constructor(node: AdminNode, leadership: LeaderRouter, memory: HttpMemoryBudget) {
    this.#node = node;
    this.#leaderRouter = leadership;
    this.#memory = memory;
    this.#activities = new ActivityMonitor(node.engine);
  }

  /** Serves an administrative request. Returns undefined for any other request. */
  route(exchange: HttpExchange, method: string, name: string): Promise<void> | undefined {
    const { engine } = this.#node;
    const atLeader = (runLocally: () => Promise<void>): Promise<void> =>
      this.#leaderRouter.run(exchange, { ...NO_BODY, runLocally });
    switch (`${method} ${name}`) {
      case 'GET databases':
        return atLeader(() => handleDatabases(exchange, engine));
      case 'GET access':
        return this.#node.knowsPermissions()
          ? handleAccess(exchange, engine)
          : atLeader(() => handleAccess(exchange, engine));
      case 'GET running':
        return atLeader(async () => handleActivities(exchange, engine, this.#activities));
      case 'GET statements':
      case 'DELETE statements': {
        const runLocally = (): Promise<void> =>
          method === 'GET'
            ? handleStatements(exchange, engine, this.#node.addressOf(this.#node.id) ?? '')
            : resetStatements(exchange, engine);
        return memberParameterOf(exchange) === '' ? atLeader(runLocally) : this.#serveOnMember(exchange, runLocally);
      }
      case 'POST running':
        return this.#serveOnLeader(exchange, true, async fields =>
          cancelActivity(exchange, engine, this.#activities, fields),
        );
      case 'POST cluster':
        return this.#serveOnLeader(exchange, false, fields =>
          changeMembers(exchange, this.#node.administration(), fields),
        );
      case 'GET applications':
        return atLeader(async () => handleApplications(exchange, this.#node.administration()));
      case 'POST applications':
        return this.#serveOnLeader(exchange, true, fields =>
          moveApplication(exchange, this.#node.administration(), fields),
        );
      case 'GET history':
        return this.#serveNewItems(exchange, after => this.#node.metricHistory(after));
      case 'GET events':
        return this.#serveNewItems(exchange, after => {
          // Require the admin permission, because log messages can contain SQL with user data.
          engine.permissions.check(exchange.user, '', 'admin');
          return this.#node.events(after);
        });
      default:
        return undefined;
    }
  }

  #serveOnLeader(
    exchange: HttpExchange,
    isRepeatable: boolean,
    serve: (fields: JsonFields) => Promise<void>,
  ): Promise<void> {
    return withJsonBody(exchange, this.#memory, ({ fields, body }) =>
      this.#leaderRouter.run(exchange, { body, runLocally: () => serve(fields), isRetryable: () => isRepeatable }),
    );
  }

  /** Responds with the items newer than `?after`, the timestamp of the newest item that the client has. */
  #serveNewItems(exchange: HttpExchange, answer: (after: number) => string): Promise<void> {
    const after = Number(searchParamsOf(exchange).get('after') ?? 0);
    return this.#serveOnMember(exchange, async () => sendText(exchange, 200, answer(after), 'application/json'));
  }

  /** Responds with data from this node, or from the member in `?node`. */
  async #serveOnMember(exchange: HttpExchange, runLocally: () => Promise<void>): Promise<void> {
    const member = memberParameterOf(exchange);
    if (member !== '' && member !== String(this.#node.id) && !exchange.isForwarded) {
      const address = /^\d{1,20}$/.test(member) ? this.#node.addressOf(BigInt(member)) : undefined;
      if (address === undefined) throw new HttpFailure('NOT_FOUND', `no member has the id ${member}`, 404);
      if (await this.#leaderRouter.forward(exchange, address, NO_BODY.body)) return;
      throw new HttpFailure('NO_ANSWER', `${address} is not responding`, 502);
    }
    await runLocally();
  }
}

const memberParameterOf = (exchange: HttpExchange): string => searchParamsOf(exchange).get('node') ?? '';

/** Lists the databases that the client may read. */
async function handleDatabases(exchange: HttpExchange, engine: Engine): Promise<void> {
  await new Promise<void>(resolve => engine.whenCurrent(resolve));
  const readable = describeDatabases(engine, exchange.user);
  await waitUntilSendable(engine);
  sendText(exchange, 200, JSON.stringify(readable), 'application/json');
}

async function handleAccess(exchange: HttpExchange, engine: Engine): Promise<void> {
  const { permissions } = engine;
  const key = databaseKey(searchParamsOf(exchange).get('database') ?? '');
  const may = (right: 'read' | 'write' | 'owner', database = key): boolean =>
    permissions.refusal(exchange.user, database, right) === undefined;
  const admin = permissions.mayAdminister(exchange.user);
  const access: ClientAccess = {
    admin,
    ownsAny: admin || engine.databasesReadableBy(exchange.user).some(database => may('owner', database.key)),
    readAll: mayReadDetails(permissions, exchange.user),
    read: may('read'),
    write: may('write'),
    owner: may('owner'),
  };
  sendText(exchange, 200, JSON.stringify(access), 'application/json');
}

/** Lists the applications that `dqlite-node run` supervises. */
function handleApplications(exchange: HttpExchange, { leases, engine }: AdministeredNode): void {
  const all = leases!.status() ?? [];
  const visible = mayReadDetails(engine.permissions, exchange.user) ? all : all.map(redactApplication);
  sendText(exchange, 200, JSON.stringify(visible), 'application/json');
}

/** Starts moving an application, and responds without waiting for the move. Rejects with HttpFailure or SqlError. */
async function moveApplication(exchange: HttpExchange, node: AdministeredNode, fields: JsonFields): Promise<void> {
  const application = fields['name'] === undefined ? undefined : stringField(fields, 'name');
  const move = { kind: 'move', application, address: stringField(fields, 'move') } as const;
  authorize(exchange, node, { kind: 'lease', json: JSON.stringify(move) });
  await new Promise<void>((resolve, reject) => {
    node.leases!.handleRequest(move, result => (result instanceof SqlError ? reject(result) : resolve()));
  });
  sendText(exchange, 202, '{"moving":true}', 'application/json');
}

const CANCEL_REASON = 'an operator canceled it';

/** Lists client activity on the leader. Restricted to administrators, because SQL can contain data. */
function handleActivities(exchange: HttpExchange, { permissions }: Engine, activities: ActivityMonitor): void {
  permissions.check(exchange.user, '', 'admin');
  sendText(exchange, 200, JSON.stringify(activities.list()), 'application/json');
}

function cancelActivity(
  exchange: HttpExchange,
  { permissions }: Engine,
  activities: ActivityMonitor,
  fields: JsonFields,
): void {
  permissions.check(exchange.user, '', 'admin');
  const outcome = activities.cancel(stringField(fields, 'end'), CANCEL_REASON);
  if (outcome === 'finished')
    throw new HttpFailure('NOT_FOUND', 'the statement or transaction has already finished', 404);
  if (outcome === 'committing') {
    throw new HttpFailure('COMMITTING', 'the write is already being committed, so it cannot be canceled', 409);
  }
  sendText(exchange, 200, '{"ended":true}', 'application/json');
}

const BOOLEAN_VALUES: ReadonlyMap<string, boolean> = new Map([
  ['', true],
  ['1', true],
  ['true', true],
  ['0', false],
  ['false', false],
]);

async function handleStatements(exchange: HttpExchange, engine: Engine, address: string): Promise<void> {
  const { database, match, id, sort, limit, explain } = Object.fromEntries(searchParamsOf(exchange));
  const filter = {
    database,
    match,
    id,
    sort,
    limit: /^\d+$/.test(limit ?? '') ? Number(limit) : limit,
    explain: BOOLEAN_VALUES.get(explain ?? '0') ?? explain,
  };
  const error = statisticsFilterError(filter);
  if (error !== undefined) throw invalidRequest(error);
  const report = await reportStatistics(engine, exchange.user, filter as StatisticsFilter, address);
  sendText(exchange, 200, JSON.stringify(report), 'application/json');
}

async function resetStatements(exchange: HttpExchange, { permissions, statistics }: Engine): Promise<void> {
  permissions.check(exchange.user, '', 'admin');
  if (searchParamsOf(exchange).has('database')) {
    throw invalidRequest('a reset applies to all databases: remove "database"');
  }
  statistics.reset();
  sendText(exchange, 200, '{"reset":true}', 'application/json');
}
