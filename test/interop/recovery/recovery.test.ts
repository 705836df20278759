/**
 * Every library and transport that the manual recommends is set up with the manual's code, and must recover from one
 * fault: a lock timeout, an idle timeout, a killed leader or an outage. The fault strikes at its first use, at BEGIN,
 * between statements, at COMMIT or at ROLLBACK. In the same process, transactions must then be atomic, writes must
 * commit, and the lock must be free.
 *
 * All integrations meet each fault together, each in its own process and database. `INTEGRATION=Prisma` selects those
 * whose names contain that text.
 *
 * `test/docs/resuming.test.ts` and `test/simulation/resume.test.ts` cover subscriptions.
 */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, before, type TestContext } from 'node:test';
import { WRITE_IDLE_TIMEOUT_MS } from '../../../src/node/http/hrana/requests.ts';
import { gateTestIf, IS_GATE } from '../../support/gate.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { Application, createProject, generatePrismaClient, type Order, type Step } from './application.ts';
import { Cell, type Phase } from './cell.ts';
import { FaultyCluster } from './cluster.ts';
import { FAULTS, POINTS, transaction, type Fault, type Point } from './faults.ts';
import { INTEGRATIONS, type Integration } from './integrations.ts';

const IN_GATE = ['a lock timeout at BEGIN', 'a killed leader at COMMIT', 'an outage at BEGIN'];
/** A transaction that was left open must fail the check for a free lock, instead of expiring during it. */
const OBSERVER_LOCK_TIMEOUT_MS = WRITE_IDLE_TIMEOUT_MS / 2;

const integrations = INTEGRATIONS.filter(
  ({ name, isInGate = false }) => (isInGate || !IS_GATE) && name.includes(process.env['INTEGRATION'] ?? ''),
);

/** `after` inside a hook or a test would clean up at the end of that hook or test. */
const cleanups: (() => void | Promise<void>)[] = [];
const scope: Scope = { after: work => void cleanups.push(work) };
after(async () => {
  for (const cleanup of cleanups.toReversed()) await cleanup();
});

const project = createProject(scope);
const applications = new Map<Integration, Application>();
let cluster: FaultyCluster;
let databaseCount = 0;

before(async () => {
  const needsPrisma = integrations.some(({ source }) => source.includes('@prisma/client'));
  [cluster] = await Promise.all([FaultyCluster.start(scope), needsPrisma && generatePrismaClient(scope, project)]);
});

async function createCell(t: Scope, application: Application): Promise<Cell> {
  const database = `notes${++databaseCount}.db`;
  return new Cell(application, database, await cluster.connect(t, database, OBSERVER_LOCK_TIMEOUT_MS));
}

/** Returns the integration's process. A new one runs some work first, because the drivers wait longer during startup. */
async function applicationOf(t: Scope, integration: Integration): Promise<Application> {
  const running = applications.get(integration);
  if (running !== undefined) return running;
  const { packages } = integration;
  const directory = packages === undefined ? project : createProject(scope, packages);
  const application = new Application(scope, integration, cluster, directory);
  const cell = await createCell(t, application);
  await cell.attempt(() => cell.open());
  await cell.attempt(() => cell.warmUp());
  applications.set(integration, application);
  return application;
}

async function play(t: TestContext, fault: Fault, point: Point): Promise<void> {
  const cells: Cell[] = [];
  for (const integration of integrations) cells.push(await createCell(t, await applicationOf(t, integration)));
  const together = (phase: Phase): Promise<unknown> => Promise.all(cells.map(cell => cell.attempt(phase)));
  // Outside the fault, no call may fail, so the processes must not compete for the CPU until one times out.
  const inTurn = async (phase: Phase): Promise<void> => {
    for (const cell of cells) await cell.attempt(phase);
  };
  const pause = { kind: 'pause', untilFile: path.join(temporaryDirectory(t), 'continue') } satisfies Step;
  const steps = point.steps(pause);
  const pausedSteps = steps.includes(pause) ? steps : fault.needsTransaction ? [pause, ...steps] : undefined;

  await inTurn(cell => cell.open());
  if (point.isFirstUse !== true) await inTurn(cell => cell.warmUp());
  if (pausedSteps !== undefined) {
    await together(async cell => cell.send(transaction(...pausedSteps)));
    await together(cell => cell.application.paused());
  }

  const databases = cells.map(({ database }) => database);
  const endFault = await fault.start(t, cluster, databases);
  writeFileSync(pause.untilFile, '');
  if (pausedSteps === undefined) {
    // Some libraries open another connection for a transaction, so the first use must be a call outside one.
    const order: Order = point.isFirstUse === true ? { kind: 'write', texts: ['x', 'y'] } : transaction(...steps);
    await together(async cell => cell.send(order));
  }
  await together(cell => cell.settled());
  await endFault();

  await inTurn(cell => cell.checkRecovery());
  for (const [i, { application, failure }] of cells.entries()) {
    const integration = integrations[i]!;
    await t.test(`${integration.name} recovers from ${t.name}`, () => assert.ifError(failure));
    if (failure === undefined) continue;
    applications.delete(integration);
    await application.kill();
  }
}

for (const point of POINTS) {
  for (const fault of FAULTS) {
    const name = `${fault.name} ${point.name}`;
    void gateTestIf(IN_GATE.includes(name))(name, t => play(t, fault, point));
  }
}
