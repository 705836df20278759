/**
 * Runs every procedure in the table of docs/operations/maintenance.md on three `serve` processes with TLS and an
 * archive, while an application uses the same database. After each procedure:
 *
 * - Every acknowledged write is stored once, no write with `committed: false` is stored, and no transaction is partial.
 *   Forks and exports get the same check.
 * - Every read has found the latest acknowledged write of any caller.
 * - Every reader and writer succeeds again. Readers must also progress while a transaction holds the lock for 11 s.
 * - Every error is in the procedure's row of the table, which the test parses. Clients with a long `busyTimeoutMs` must
 *   not get `SQLITE_BUSY`.
 * - A client and WebSockets that were idle during the procedure succeed on their first call.
 *
 * Latency is printed but not asserted, because it depends on the machine. To add a procedure, add it to `PROCEDURES`
 * and to the table.
 */

import type { Client } from '../../src/client/index.ts';
import type { Scope } from '../support/temporary.ts';
import { within } from '../support/wait.ts';
import { Application, type Call } from './application.ts';
import { activeCallers, idleCallers, type Caller } from './callers.ts';
import * as cluster from './cluster-procedures.ts';
import * as data from './data-procedures.ts';
import { Deployment } from './deployment.ts';
import { documentedEffects, isDocumented } from './manual.ts';
import type { Procedure, Site } from './procedure.ts';
import { describeFailure, type Result } from './report.ts';
import { checkTickets, type Committed } from './tickets.ts';

const MIGRATION = 'Migration';
const BULK_WRITE = '.import, a large DELETE, any long transaction';
const BATCHES = '.import --batch, deleting in batches';
const COPY = 'fork, export, import into another database';
const HANDOVER = 'Leadership transfer, rolling restart';

/** In this order, the list can be repeated. */
export const PROCEDURES: readonly Procedure[] = [
  { name: 'import in one transaction', listedAs: BULK_WRITE, run: data.importCsv },
  { name: 'add a column', listedAs: MIGRATION, run: data.addColumn },
  { name: 'add an index', listedAs: MIGRATION, run: data.addIndex },
  { name: 'add indexes online', listedAs: 'migrate, with a file of only indexes', run: data.addIndexesOnline },
  { name: 'rebuild the large table', listedAs: MIGRATION, run: data.rebuildEvents },
  { name: 'rebuild the written table', listedAs: MIGRATION, run: data.rebuildTickets },
  { name: 'delete in batches', listedAs: BATCHES, run: data.deleteInBatches },
  { name: 'import in batches', listedAs: BATCHES, run: data.importInBatches },
  { name: 'hold the write lock', listedAs: BULK_WRITE, run: data.holdLock },
  { name: 'undo an UPDATE', listedAs: 'undo --entry', run: data.undoUpdate },
  { name: 'fork', listedAs: COPY, run: data.fork },
  { name: 'export and import', listedAs: COPY, run: data.exportAndImport },
  { name: 'rotate the secret', listedAs: 'Secret rotation', run: cluster.rotateSecret },
  { name: 'add and remove a node', listedAs: 'Adding or removing a standby', run: cluster.addAndRemoveNode },
  { name: 'transfer leadership', listedAs: HANDOVER, run: cluster.transferLeadership },
  { name: 'replace a killed leader', listedAs: 'Replacing a failed node', run: cluster.replaceLeader },
  { name: 'rolling restart', listedAs: HANDOVER, run: cluster.rollingRestart },
  { name: 'delete in one statement', listedAs: BULK_WRITE, run: data.deleteAtOnce },
  { name: 'VACUUM', listedAs: 'VACUUM', run: data.vacuum },
];

export class Operations implements Site {
  readonly deployment: Deployment;
  readonly application: Application;
  readonly db: Client;
  readonly rows: number;
  readonly #idleCallers: readonly Caller[];
  readonly #effects = documentedEffects();
  /** A wrong row stays wrong, and is blamed only on the first procedure after which it is seen. */
  readonly #wrongRows = new Set<string>();
  readonly #violations: string[] = [];

  /** Call `application.stop()` before the scope ends. */
  static async start(scope: Scope, rows: number): Promise<Operations> {
    const deployment = await Deployment.start(scope);
    await data.createSchema(deployment);
    const db = await deployment.connect();
    const idle = await idleCallers(deployment);
    const application = new Application(await activeCallers(deployment));
    return new Operations({ deployment, application, db, rows }, idle);
  }

  private constructor(site: Omit<Site, 'check'>, idle: readonly Caller[]) {
    this.deployment = site.deployment;
    this.application = site.application;
    this.db = site.db;
    this.rows = site.rows;
    this.#idleCallers = idle;
  }

  /** Returns what went wrong instead of throwing, so that a run can continue. */
  async perform({ name, listedAs, run }: Procedure): Promise<Result> {
    const { application } = this;
    const report = (error: unknown): void => void this.#violations.push(String(error));
    const startMs = performance.now();
    await run(this).catch(report);
    const durationMs = performance.now() - startMs;
    await application.untilProgress().catch(report);
    await within(this.#wakeIdleCallers(), 'the idle callers get responses').catch(report);
    await this.check(this.db, application.outcomes()).catch(report);

    const calls = application.takeCalls();
    const effects = this.#effects.get(listedAs)!;
    for (const call of calls) if (!isDocumented(call, effects)) this.#reportUnlisted(call);
    return { name, durationMs, calls, violations: this.#violations.splice(0) };
  }

  async check(db: Client, outcomes: ReadonlyMap<string, Committed>): Promise<void> {
    for (const problem of await checkTickets(db, outcomes)) {
      if (!this.#wrongRows.has(problem)) this.#violations.push(problem);
      this.#wrongRows.add(problem);
    }
  }

  /** The procedure is over, so no error is excused. The write comes first, to meet the connection as it was left. */
  async #wakeIdleCallers(): Promise<void> {
    for (const caller of this.#idleCallers) {
      for (const access of ['write', 'read'] as const) {
        const call = await this.application.call(caller, access);
        if (call.failure !== undefined) this.#reportUnlisted(call);
      }
    }
  }

  #reportUnlisted(call: Call): void {
    this.#violations.push(`unlisted error of ${call.caller.name}: ${describeFailure(call)}: ${call.failure!.message}`);
  }
}
