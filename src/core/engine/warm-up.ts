/**
 * Runs a few statements at startup. V8 compiles each function of SQLite and the engine on its first call, which would otherwise
 * delay the first writes by 50 to 80 ms on a fast machine.
 */

import { encodeUtf8 } from '../../base/lib/bytes.ts';
import type { Engine } from './engine.ts';
import { notLeader } from './failure.ts';
import type { ProposedCommand, Replicator } from './replicator.ts';
import { executionRequest, type ExecutionRequest } from './rows/request.ts';
import type { ResponseSink } from './response-sink.ts';
import { NODE_IDENTITY } from './settings/permissions.ts';
import type { Session } from './session/session.ts';

/** Typical first statements of an application. */
const WARM_UP_STATEMENTS: readonly (readonly [ExecutionRequest['mode'], string])[] = [
  ['script', 'CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT)'],
  ['script', "INSERT INTO t (name) VALUES ('x')"],
  ['query', 'SELECT * FROM t WHERE id = 1'],
];

/** A stand-in for the Raft log that commits all proposals immediately. */
class ImmediateReplicator implements Replicator {
  readonly canPropose = true;
  readonly #engine: Engine;
  #lastIndex = 0;

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  propose(commands: readonly ProposedCommand[]): number {
    const first = this.#lastIndex + 1;
    this.#lastIndex += commands.length;
    this.#engine.clock.defer(() => {
      this.#engine.appendStored();
      for (const position of commands.keys()) this.#engine.apply(first + position, undefined);
    });
    return first;
  }

  hasLease(): boolean {
    return true;
  }

  confirmLeadership(confirmed: (leads: boolean) => void): void {
    confirmed(true);
  }

  confirmDuring(read: () => void): void {
    read();
  }

  fail(error: unknown): void {
    throw error;
  }
}

/**
 * Runs statements on a new engine, in a database that exists only during the warm-up and is in no log. If a statement
 * fails, for example because a limit is very low, the node starts anyway.
 */
export async function warmUp(engine: Engine): Promise<void> {
  engine.start(new ImmediateReplicator(engine));
  engine.startLeading();
  const session = engine.open('', { storedValues: false, strictNames: false }, NODE_IDENTITY);
  for (const [mode, text] of WARM_UP_STATEMENTS) await run(session, mode, encodeUtf8(text));
  engine.stopLeading(notLeader);
  // Install an empty snapshot, which deletes the database that was used here.
  engine.snapshotInstalled(engine.beginInstall());
}

function run(session: Session, mode: ExecutionRequest['mode'], sql: Uint8Array): Promise<void> {
  return new Promise(resolve => {
    const sink: ResponseSink = {
      prepared() {},
      result: () => resolve(),
      rows: source => {
        source.close();
        resolve();
      },
      failed: () => resolve(),
    };
    session.execute(executionRequest(session.sqlSourceOf(sql), mode, undefined), sink);
  });
}
