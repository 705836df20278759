/** A program is a list of requests. It is plain data, so that it can run twice, shrink and be printed. */

import type { ExecutionMode } from '../../../../src/core/engine/index.ts';

export interface Delay {
  /**
   * `moderate` exceeds the thresholds for moving to a runner, and `long` exceeds `maxStepMs`. `starved` exceeds `maxStepMs` in
   * elapsed time, but uses no CPU time.
   */
  readonly strength: 'moderate' | 'long' | 'starved';
  /** The delay starts after this many rows, and then this many clock checks. A sudden one also counts file operations. */
  readonly afterRows: number;
  readonly afterTicks: number;
  /** Whether the time passes at once, as in a single long instruction. */
  readonly isSudden: boolean;
}

export interface Statement {
  readonly sql: string;
  /** `control` is transaction control, or a pragma that does not write. */
  readonly kind: 'read' | 'write' | 'control';
  readonly values?: readonly (string | Uint8Array)[];
  /** For an unusual pragma: what it binds to the main thread. */
  readonly binds?: 'statement' | 'transaction' | 'connection';
  /** The name of a temporary object or an attached database. */
  readonly creates?: string;
  readonly drops?: string;
  /** For a large result: a number of rows that exceeds 1 MiB. */
  readonly rowsAboveMib?: number;
  readonly delay?: Delay | undefined;
}

export interface Request {
  readonly statements: readonly Statement[];
  readonly mode: ExecutionMode;
  readonly isHttp?: boolean;
  /** Whether a second connection sends the request. */
  readonly isOtherClient?: boolean;
  readonly interruptAfterMs?: number | undefined;
  /** Whether the statements of earlier requests are starved of CPU time if the main thread replays them during this one. */
  readonly starvesReplay?: boolean;
}

export type Program = readonly Request[];

export const read = (sql: string): Statement => ({ sql, kind: 'read' });
export const write = (sql: string): Statement => ({ sql, kind: 'write' });
export const control = (sql: string): Statement => ({ sql, kind: 'control' });

export function withoutDelays(request: Request): Request {
  const statements = request.statements.map(statement => ({ ...statement, delay: undefined }));
  return { ...request, statements, starvesReplay: false };
}

function formatStatement({ sql, values = [], delay }: Statement): string {
  const notes = values.map(value => (typeof value === 'string' ? `'${value}'` : `${value.length} bytes`));
  if (delay !== undefined) {
    const pace = delay.isSudden ? 'sudden' : 'gradual';
    notes.push(`${delay.strength.toUpperCase()}, ${pace}, from row ${delay.afterRows} tick ${delay.afterTicks}`);
  }
  return notes.length === 0 ? sql : `${sql} /* ${notes.join('; ')} */`;
}

export function formatRequest(request: Request): string {
  const notes: string[] = [request.mode];
  if (request.isHttp) notes.push('HTTP');
  if (request.isOtherClient) notes.push('other client');
  if (request.starvesReplay) notes.push('STARVED REPLAY');
  if (request.interruptAfterMs !== undefined) notes.push(`INTERRUPT after ${request.interruptAfterMs} ms`);
  return `[${notes.join(', ')}] ${request.statements.map(formatStatement).join('; ')}`;
}
