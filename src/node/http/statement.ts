/** Runs SQL of an HTTP client on the engine, and writes the result as JSON. */

import type { Clock } from '../../base/host/types.ts';
import { encodeUtf8, type ByteWriter } from '../../base/lib/bytes.ts';
import {
  executionRequest,
  type Engine,
  type ResponseSink,
  type ExecutionMode,
  type HandshakeOptions,
  type Parameters,
  type RowSource,
  type RowStyle,
  type Session,
  type StatementDescription,
} from '../../core/engine/index.ts';
import { partialScriptError } from './failure.ts';

/** What SQL requests need from the node. */
export interface SqlHost {
  /** Omits `open`, which would bypass the settings and guards of `openSession`. */
  readonly engine: Pick<Engine, 'unread' | 'refusal' | 'options'>;
  readonly clock: Clock;
  /** Opens a session for an HTTP client. `key` is the database name as a byte string. Throws SqlError. */
  readonly openSession: (
    key: string,
    options: Pick<HandshakeOptions, 'isLocal' | 'isReader' | 'wantsSeparateEntries' | 'cannotSeeRollbacks'>,
    user: string,
    peer: string | undefined,
  ) => Session;
}

/** Receives the JSON of results. */
export interface JsonOutput {
  readonly writer: ByteWriter;
  /** Called after each chunk of a result. Resolves when more may be written, or rejects if the result cannot be sent. */
  flush(): Promise<void> | void;
}

export interface StatementRequest {
  readonly sql: string;
  readonly mode: ExecutionMode;
  readonly parameters: Parameters;
  readonly style: RowStyle;
  readonly compiled?: ((statement: StatementDescription) => void) | undefined;
}

export interface StatementEffect {
  /** Whether the statement has columns. Without columns, nothing is written to the output. */
  readonly hasRows: boolean;
  readonly affectedRows: number;
  readonly lastInsertId: bigint;
}

export const NO_PARAMETERS: Parameters = { positional: [], named: new Map() };

/** Rows are produced in chunks of about this many bytes. Other clients can run between chunks. */
const ROW_CHUNK_BYTES = 64 * 1024;

/** Runs one request. Rejects with SqlError, HttpFailure (`partialScriptError`), or with the error of `flush`. */
export function runSql(
  session: Session,
  clock: Clock,
  request: StatementRequest,
  output: JsonOutput,
): Promise<StatementEffect> {
  return new Promise((resolve, reject) => {
    const { mode, parameters, style, compiled } = request;
    const form = { parameters, style, compiled };
    const before = session.counters.totalChanges;
    const effect = (hasRows: boolean): StatementEffect => {
      const { totalChanges, changes, lastInsertId } = session.counters;
      return { hasRows, affectedRows: totalChanges === before ? 0 : changes, lastInsertId };
    };
    const answer: ResponseSink = {
      prepared: () => resolve(effect(false)),
      result: () => resolve(effect(false)),
      failed: (error, _notStarted, hasPublished) => reject(hasPublished === true ? partialScriptError(error) : error),
      rows: source => {
        writeRows(source, clock, output).then(
          () => {
            const result = effect(true);
            source.close();
            resolve(result);
          },
          (error: unknown) => {
            source.close();
            reject(error);
          },
        );
      },
    };
    const text = session.sqlSourceOf(encodeUtf8(request.sql));
    session.execute(executionRequest(text, mode, undefined, { form }), answer);
  });
}

/** Promise-based version of `whenSendable`. */
export function waitUntilSendable(source: Pick<RowSource, 'whenSendable'>): Promise<void> {
  return new Promise((resolve, reject) =>
    source.whenSendable(error => (error === undefined ? resolve() : reject(error))),
  );
}

async function writeRows(source: RowSource, clock: Clock, output: JsonOutput): Promise<void> {
  const { writer } = output;
  let isDone = false;
  let failure: unknown = undefined;
  const fill = (): void => {
    try {
      isDone = source.fill(writer, writer.offset + ROW_CHUNK_BYTES);
    } catch (error) {
      isDone = true;
      failure = error;
    }
  };
  fill();
  // Wait even if the statement failed, because its error may depend on data that is not committed yet.
  await waitUntilSendable(source);
  while (!isDone) {
    await output.flush();
    await new Promise<void>(resolve =>
      source.whenMore === undefined ? clock.defer(resolve) : source.whenMore(resolve),
    );
    fill();
  }
  if (failure !== undefined) throw failure;
}
