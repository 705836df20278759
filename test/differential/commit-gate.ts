/** Holds back the commits of the next node that starts in this thread. */

import { setImmediate } from 'node:timers/promises';
import { Engine } from '../../src/core/engine/index.ts';

/** A slower response is assumed to be waiting for the commit. If it was only slow, it is checked less strictly. */
const PATIENCE_MS = 20;

export class CommitGate {
  #engine!: Engine;
  #isClosed = false;

  constructor() {
    const { start } = Engine.prototype;
    const attach = (engine: Engine): void => this.#attach(engine);
    Engine.prototype.start = function (replicator) {
      Engine.prototype.start = start;
      // The engine starts once for its warm-up, and again with its real replicator.
      this.start = next => {
        start.call(this, next);
        attach(this);
      };
      this.start(replicator);
    };
  }

  #attach(engine: Engine): void {
    this.#engine = engine;
    const replicator = engine.proposer.replicator!;
    engine.proposer.replicator = new Proxy(replicator, {
      get: (_, name: keyof typeof replicator) => {
        const value = name === 'canPropose' && this.#isClosed ? false : replicator[name];
        return typeof value === 'function' ? value.bind(replicator) : value;
      },
    });
  }

  /** Closes the gate, and resolves once the write has run. If it has changed nothing, the gate opens again. */
  async holdBack<T>(write: () => Promise<T>): Promise<{ readonly written: Promise<T> }> {
    const engine = this.#engine;
    const isHeldBack = (): boolean =>
      [...engine.databases.values()].some(database => {
        engine.guard(() => database.commitGroup());
        return database.hasUncommitted;
      });
    this.#isClosed = true;
    const written = write();
    const open = (): void => this.open();
    written.then(open, open);
    while (this.#isClosed && !isHeldBack()) await setImmediate();
    return { written };
  }

  /** `isEarly` is true only if the response arrived while the gate was closed. */
  async openUnlessAnswered<T>(request: Promise<T>): Promise<{ readonly answer: T; readonly isEarly: boolean }> {
    const timer = setTimeout(() => this.open(), PATIENCE_MS);
    const answer = await request.finally(() => clearTimeout(timer));
    return { answer, isEarly: this.#isClosed };
  }

  open(): void {
    this.#isClosed = false;
    this.#engine.proposer.resume();
  }
}
