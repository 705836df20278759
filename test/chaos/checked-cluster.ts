/** What the chaos runs with history-checking clients share: violations, counts, the event log and the histories. */

import { appendFileSync } from 'node:fs';
import path from 'node:path';
import { History, SCHEMA } from '../simulation/history.ts';
import { AnyCluster } from '../support/cluster/cluster.ts';
import type { Scope } from '../support/temporary.ts';
import { withLeader } from './clients.ts';

/** Members may run different versions of SQLite, and before 3.55, `substr` of an empty BLOB is NULL. */
const PORTABLE_INDEX = `
  DROP INDEX entry_payload;
  CREATE INDEX entry_payload ON entry (ifnull(substr(payload, 1, 8), x''));`;

export abstract class CheckedCluster extends AnyCluster {
  /** How often each event has occurred. */
  readonly counts: Record<string, number> = {};
  protected readonly histories: History[] = [];
  /** Makes `run` reject. */
  protected violated: (error: Error) => void = () => {};
  readonly #eventsFile: string;
  readonly #startMs = performance.now();

  constructor(scope: Scope, folder: string) {
    super(scope);
    this.#eventsFile = path.join(folder, 'events.log');
  }

  /** Rejects on a violation. */
  async run(): Promise<void> {
    const violation = new Promise((_resolve, reject) => (this.violated = reject));
    await Promise.race([violation, this.play()]);
  }

  protected abstract play(): Promise<void>;

  /** Each round has a separate database, so that reading all of it stays quick. */
  protected async newHistory(): Promise<History> {
    const history = new History(`round-${this.histories.length + 1}.db`);
    this.histories.push(history);
    await withLeader(this.admin, history.name, client => client.exec(`BEGIN; ${SCHEMA} ${PORTABLE_INDEX} COMMIT`));
    return history;
  }

  /** Checks a database against all responses that clients received, and checks that all members have the same data. */
  protected async verify(history: History): Promise<void> {
    await withLeader(this.admin, history.name, client => history.verify(client));
    await this.same(history.name);
  }

  protected count(what: string, by = 1): void {
    this.counts[what] = (this.counts[what] ?? 0) + by;
  }

  protected note(line: string): void {
    const seconds = ((performance.now() - this.#startMs) / 1000).toFixed(3);
    appendFileSync(this.#eventsFile, `${seconds.padStart(8)} ${line}\n`);
  }
}
