/** Handles BUILD_INDEXES: starts an online index build, or waits for it (wire spec, "BUILD_INDEXES"). */

import { SQLITE_MISUSE } from '../../base/lib/sqlite-codes.ts';
import type { WireRequest } from '../../protocol/wire/index.ts';
import {
  clientClosed,
  noDatabaseError,
  SqlError,
  type Engine,
  type IndexBuild,
  type Session,
} from '../engine/index.ts';
import type { Respond } from './gateway-node.ts';

/** How long a request waits for the outcome before it reports the progress. */
const POLL_MS = 250;

/** The build of one connection. */
export class IndexRequests {
  #build: IndexBuild | undefined = undefined;

  /** Throws SqlError. */
  start(
    { indexBuilds }: Engine,
    session: Session | undefined,
    { record, indexes }: Extract<WireRequest, { kind: 'buildIndexes' }>,
    strictNames: boolean,
  ): void {
    if (session === undefined || session.isLocal) throw noDatabaseError();
    if (this.#build !== undefined) throw new SqlError(SQLITE_MISUSE, 'this connection already has an index build');
    if (indexBuilds === undefined) throw new SqlError(SQLITE_MISUSE, 'this server cannot build indexes online');
    this.#build = indexBuilds.add(session.client, { record, indexes, strictNames });
  }

  /** Calls `respond` once, possibly later. */
  poll(respond: Respond): void {
    const build = this.#build;
    if (build === undefined) return respond({ code: SQLITE_MISUSE, message: 'this connection has no index build' });
    build.poll(POLL_MS, outcome => {
      if (outcome === 'running') return respond({ kind: 'report', json: JSON.stringify(build.activity) });
      this.#build = undefined;
      respond(outcome === 'done' ? { kind: 'empty' } : outcome);
    });
  }

  close(): void {
    this.#build?.terminate(clientClosed());
  }
}
