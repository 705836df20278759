/**
 * Models where `maxStepMs` may fail a statement (limits.md, "Long statements in transactions"), and weakens the delays there to
 * `moderate`. The outcomes are still compared.
 */

import { SQLITE_AUTH } from '../../../../src/base/lib/sqlite-codes.ts';
import type { Outcome } from './client.ts';
import type { Program, Request, Statement } from './program.ts';

/** Follows the state of one connection, and collects what must stay below `maxStepMs`. */
class ConnectionModel {
  readonly exempt = new Set<Statement | Request>();
  #hasUnusualSetting = false;
  #isTransactionBound = false;
  /** The temporary objects and attached databases that may exist. */
  readonly #objects = new Set<string>();
  /** The objects that the current transaction has certainly dropped. */
  readonly #dropped = new Set<string>();
  #transactionWrites: Statement[] = [];

  get #isBound(): boolean {
    return this.#hasUnusualSetting || this.#isTransactionBound || this.#objects.size > 0;
  }

  addRequest(request: Request, { error, status }: Outcome): void {
    const { statements, mode } = request;
    if (this.#isBound) this.exempt.add(request);
    const isDenied = statements.length === 1 && error?.code === SQLITE_AUTH;
    if (!isDenied) for (const statement of statements) this.#addStatement(statement);
    if (error !== undefined || mode === 'prepare') this.#dropped.clear();
    if (status === 'idle') this.endTransaction();
  }

  #addStatement(statement: Statement): void {
    const { sql, kind, binds, creates, drops } = statement;
    if (binds === 'connection') this.#hasUnusualSetting = true;
    if (binds === 'transaction') this.#isTransactionBound = true;
    if (creates !== undefined) {
      this.#objects.add(creates);
      this.#dropped.delete(creates);
    }
    if (drops !== undefined) this.#dropped.add(drops);
    if (sql.startsWith('ROLLBACK')) this.#dropped.clear();
    if (binds !== undefined || /^(ATTACH|DETACH)/.test(sql)) this.#exemptEarlierWrites();
    if (this.#isBound || binds !== undefined || kind === 'control') this.exempt.add(statement);
    if (kind === 'write') this.#transactionWrites.push(statement);
  }

  endTransaction(): void {
    for (const name of this.#dropped) this.#objects.delete(name);
    if (this.#objects.size > 0) this.#exemptEarlierWrites();
    this.#dropped.clear();
    this.#transactionWrites = [];
    this.#isTransactionBound = false;
  }

  /** The transaction needs the main thread, which must therefore be able to replay its writes. */
  #exemptEarlierWrites(): void {
    for (const statement of this.#transactionWrites) this.exempt.add(statement);
  }
}

function weaken(statement: Statement): Statement {
  return { ...statement, delay: statement.delay && { ...statement.delay, strength: 'moderate' } };
}

/** `outcomes` are those of the run without delays, and show where transactions end. */
export function applyExemptions(program: Program, outcomes: readonly Outcome[]): Program {
  const model = new ConnectionModel();
  for (const [index, request] of program.entries()) {
    if (!request.isOtherClient) model.addRequest(request, outcomes[index]!);
  }
  model.endTransaction();
  return program.map(request => ({
    ...request,
    statements: request.statements.map(statement => (model.exempt.has(statement) ? weaken(statement) : statement)),
    starvesReplay: request.starvesReplay === true && !model.exempt.has(request),
  }));
}
