/** Writes to the system databases, which hold permissions and epochs (`settings/system-database.ts`). */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { noDatabaseError } from '../failure.ts';
import type { DoneCallback } from '../replicator.ts';
import { executionRequest } from '../rows/request.ts';
import type { HandshakeOptions, Session } from './session.ts';
import { NODE_IDENTITY } from '../settings/permissions.ts';

export interface WritingEngine {
  open(key: string, dialect: HandshakeOptions, user: string): Session;
}

/** Runs statements in one transaction. `finished` is called when it is committed, or with an error. */
export function writeAsNode(engine: WritingEngine, key: string, sql: string, finished: DoneCallback): void {
  const session = engine.open(key, { storedValues: true, strictNames: true }, NODE_IDENTITY);
  const done: DoneCallback = error => {
    session.terminate(noDatabaseError());
    finished(error);
  };
  const text = session.sqlSourceOf(encodeUtf8(`BEGIN IMMEDIATE; ${sql}; COMMIT`));
  session.execute(executionRequest(text, 'script', undefined), {
    prepared() {},
    rows: source => source.close(),
    result: () => done(undefined),
    failed: error => done(error),
  });
}
