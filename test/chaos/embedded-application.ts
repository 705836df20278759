/** Runs the calls of `embedded-machine.ts` on clients of `node.connect`, in the process of a node. */

import { DqliteError } from '../../src/base/lib/errors.ts';
import type { Node } from '../../src/node/index.ts';
import { watchPlacements } from '../simulation/placements.ts';
import { embeddedClientOf, type EmbeddedClient, type Statements, type Values } from '../simulation/embedded-worker.ts';

const TIMEOUT_MS = 30_000;

/** `begin` is answered when the transaction's function starts. Its id names the transaction in later calls. */
export type Call =
  | { readonly kind: 'begin'; readonly database: string; readonly mode: 'immediate' | 'lazy' }
  | { readonly kind: 'read'; readonly database: string; readonly sql: string; readonly values: Values }
  | { readonly kind: keyof Statements; readonly tx: number; readonly sql: string; readonly values: Values }
  | { readonly kind: 'end'; readonly tx: number; readonly commits: boolean };

type ErrorFields = Pick<DqliteError, 'code' | 'message' | 'sqliteCode' | 'committed'>;

export type Message =
  | { readonly placement: string }
  | { readonly id: number; readonly result?: unknown; readonly error?: ErrorFields };

interface OpenTransaction {
  readonly statements: Statements;
  end(commits: boolean): Promise<void>;
}

const send = (message: Message): void => void process.send!(message, () => {});

export function acceptCalls(node: Node): void {
  const clients = new Map<string, Promise<EmbeddedClient>>();
  const transactions = new Map<number, OpenTransaction>();
  const clientOf = (database: string): Promise<EmbeddedClient> =>
    clients.getOrInsertComputed(database, () =>
      node.connect(database, { timeoutMs: TIMEOUT_MS }).then(embeddedClientOf),
    );

  async function begin(id: number, { database, mode }: Extract<Call, { kind: 'begin' }>): Promise<void> {
    const [started, returned] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const outcome = (await clientOf(database)).transaction(statements => {
      const end = (commits: boolean): Promise<void> => {
        transactions.delete(id);
        if (commits) returned.resolve();
        else returned.reject(new DqliteError('ABORTED', 'rolled back', { committed: false }));
        return outcome;
      };
      transactions.set(id, { statements, end });
      started.resolve();
      return returned.promise;
    }, mode);
    await Promise.race([started.promise, outcome]);
  }

  async function run(id: number, call: Call): Promise<unknown> {
    if (call.kind === 'begin') return begin(id, call);
    if (call.kind === 'read') return (await clientOf(call.database)).query(call.sql, call.values);
    const { statements, end } = transactions.get(call.tx)!;
    return call.kind === 'end' ? end(call.commits) : statements[call.kind](call.sql, call.values);
  }

  watchPlacements(placement => send({ placement }));
  process.on('message', ({ id, call }: { id: number; call: Call }) => {
    run(id, call).then(
      result => send({ id, result }),
      (error: unknown) => {
        if (!(error instanceof DqliteError)) throw error;
        const { code, message, sqliteCode, committed } = error;
        send({ id, error: { code, message, sqliteCode, committed } });
      },
    );
  });
  process.channel!.unref();
}
