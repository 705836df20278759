/** Runs requests on a new engine with the default thresholds and simulated runners. */

import assert from 'node:assert/strict';
import { defaultEngineOptions, MEMBER_IDENTITY, type Session } from '../../../../src/core/engine/index.ts';
import { EngineWorld } from '../../../support/engine/engine-world.ts';
import { Exchange, type Outcome } from './client.ts';
import { SCHEMA } from './features.ts';
import { write, type Request } from './program.ts';
import { Slowness } from './slowness.ts';

export type Path = 'move' | 'move back' | 'runner read';

/** The delays of one script can add up to more than the default. */
const MAX_STATEMENT_MS = 3_600_000;
const SKIPPED: Outcome = { response: 'skipped', status: 'idle', counters: '' };

export async function listPragmas(): Promise<string[]> {
  const world = await EngineWorld.create();
  const rows = world.query(world.connect('app'), 'PRAGMA pragma_list');
  world.close();
  return rows.map(([name]) => String(name));
}

export class Run {
  readonly #world: EngineWorld;
  readonly #session: Session;
  readonly #otherSession: Session;
  readonly #slowness: Slowness;
  readonly #paths: Set<Path>;

  /** The run adds the paths that it takes to `paths`. Only one run may be open at a time. */
  static async open(paths: Set<Path> = new Set()): Promise<Run> {
    const { maxFastMs, maxFastWriteMs } = defaultEngineOptions;
    return new Run(
      await EngineWorld.withWriters({ maxFastMs, maxFastWriteMs, maxStatementMs: MAX_STATEMENT_MS }),
      paths,
    );
  }

  private constructor(world: EngineWorld, paths: Set<Path>) {
    const options = { storedValues: false, strictNames: false };
    this.#world = world;
    this.#paths = paths;
    this.#session = world.engine.open('app', options, MEMBER_IDENTITY);
    this.#otherSession = world.engine.open('app', options, MEMBER_IDENTITY);
    this.#slowness = new Slowness(world);
    this.#slowness.onRunnerRead = () => {
      if (!this.#session.holdsLock) paths.add('runner read');
    };
    assert.equal(this.send({ statements: [write(SCHEMA)], mode: 'script', isOtherClient: true }).error, undefined);
  }

  get #isMoved(): boolean {
    return this.#session.client.longTransaction !== undefined;
  }

  send(request: Request): Outcome {
    // Lock waits and conflicts may depend on duration, so the clients' transactions never overlap.
    if (request.isOtherClient && this.#session.transactionStatus !== 'idle') return SKIPPED;
    const wasMoved = this.#isMoved;
    this.#slowness.beginRequest(request);
    const outcome = new Exchange(
      this.#world,
      request.isOtherClient ? this.#otherSession : this.#session,
      request,
    ).run();
    if (outcome.status === 'idle') this.#slowness.endTransaction();
    if (this.#isMoved) this.#paths.add('move');
    else if (wasMoved && outcome.status === 'open') this.#paths.add('move back');
    assert.deepEqual(this.#world.errors.splice(0), [], 'the engine logs no error');
    return outcome;
  }

  close(): void {
    this.#slowness.uninstall();
    this.#world.close();
  }
}
