/** One integration on a database of its own, from before a fault until it has recovered. */

import assert from 'node:assert/strict';
import type { Client } from '../../../src/client/index.ts';
import type { Application, Order, Outcome, Step } from './application.ts';
import { insert, transaction } from './faults.ts';

const textsOf = (order: Order): readonly string[] => {
  if (order.kind === 'write') return order.texts;
  return order.kind === 'transaction' ? order.steps.flatMap(step => (step.kind === 'insert' ? [step.text] : [])) : [];
};

export type Phase = (cell: Cell) => Promise<unknown>;

export class Cell {
  readonly application: Application;
  readonly database: string;
  /** Sees what is committed, regardless of the library's state. */
  readonly #observer: Client;
  #interrupted: { readonly order: Order; readonly outcome: Promise<Outcome> } | undefined = undefined;
  /** The first failed check. A cell that has failed skips its remaining phases, so that the other cells can continue. */
  failure: unknown = undefined;

  constructor(application: Application, database: string, observer: Client) {
    this.application = application;
    this.database = database;
    this.#observer = observer;
  }

  async attempt(phase: Phase): Promise<void> {
    if (this.failure !== undefined) return;
    try {
      await phase(this);
    } catch (error) {
      this.failure = error;
    }
  }

  async open(): Promise<void> {
    await this.#observer.exec("CREATE TABLE note (id INTEGER PRIMARY KEY, text TEXT CHECK (text <> 'invalid'))");
    assert.deepEqual(await this.application.open(this.database), {}, 'the setup succeeds');
  }

  async warmUp(): Promise<void> {
    await this.#expectCommit({ kind: 'write', texts: ['warm 1'] });
    await this.#expectCommit(transaction(insert('warm 2')));
  }

  /** Sends the order that the fault may interrupt. */
  send(order: Order): void {
    const outcome = this.application.send(order);
    // `settled` reports the rejection.
    outcome.catch(() => {});
    this.#interrupted = { order, outcome };
  }

  async settled(): Promise<void> {
    await this.#interrupted!.outcome;
  }

  async checkRecovery(): Promise<void> {
    const thrown: Step = { kind: 'throw' };
    await this.#expectFreeLock();
    // These precede the next explicit transaction, which resets the state of some libraries.
    assert.deepEqual(await this.application.send({ kind: 'read' }), {}, 'a query succeeds');
    await this.#expectCommit({ kind: 'write', texts: ['later 1'] });
    await this.#expectRollback({ kind: 'write', texts: ['half', 'invalid'] }, /CHECK constraint|Validation error/);
    await this.#expectRollback(transaction(insert('thrown'), thrown), /declined/);
    await this.#expectCommit(transaction(insert('later 2'), insert('later 3')));
    await this.#expectCommit({ kind: 'write', texts: ['later 4'] });
    await this.#expectFreeLock();
    // This comes last, because a later commit could include what the interrupted transaction left open.
    await this.#expectWholeOrAbsent(this.#interrupted!.order, await this.#interrupted!.outcome);
    assert.deepEqual(await this.application.send({ kind: 'close' }), {}, 'the library closes');
  }

  async #expectWholeOrAbsent(order: Order, { error }: Outcome): Promise<void> {
    const stored = await this.#storedOf(order);
    const throws = order.kind === 'transaction' && order.steps.some(({ kind }) => kind === 'throw');
    // An error can also mean that the outcome is unknown.
    const isWhole = error === undefined || (stored.length > 0 && !throws);
    assert.deepEqual(stored, isWhole ? textsOf(order) : [], `the interrupted call reported ${error ?? 'success'}`);
    if (throws) assert.notEqual(error, undefined, 'a transaction that throws reports an error');
  }

  async #expectCommit(order: Order): Promise<void> {
    const outcome = await this.application.send(order);
    assert.deepEqual({ ...outcome, stored: await this.#storedOf(order) }, { stored: textsOf(order) });
  }

  async #expectRollback(order: Order, reason: RegExp): Promise<void> {
    const { error = 'success' } = await this.application.send(order);
    assert.deepEqual(await this.#storedOf(order), [], `a call that reported ${error} leaves nothing`);
    assert.match(error, reason);
  }

  async #expectFreeLock(): Promise<void> {
    await assert.doesNotReject(this.#observer.exec("INSERT INTO note (text) VALUES ('observer')"), 'the lock is free');
  }

  async #storedOf(order: Order): Promise<string[]> {
    const rows = await this.#observer.query<{ text: string }>('SELECT text FROM note ORDER BY id');
    return rows.map(({ text }) => text).filter(text => textsOf(order).includes(text));
  }
}
