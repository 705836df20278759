/** A request's position in its SQL string, and in the parameters that a script's statements share. */

import type { ParameterCursor } from '../../../protocol/wire/index.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { parametersAfter } from '../rows/bind.ts';
import type { StatementMeter } from '../statistics/meter.ts';
import { hasStatement } from '../text/sql-text.ts';

export class SqlPosition {
  readonly #request: ExecutionRequest;
  readonly #meter: StatementMeter;
  /** Where the current statement begins. */
  offset = 0;
  /** The number of parameters that earlier statements consumed. */
  usedParameters = 0;
  /** Whether the open transaction began earlier in this SQL string. */
  isAfterBegin = false;
  #parameters: ParameterCursor | undefined = undefined;

  constructor(request: ExecutionRequest, meter: StatementMeter) {
    this.#meter = meter;
    this.#request = request;
  }

  /** The parameters of the current statement and of those after it. Binding advances the cursor. */
  get parameters(): ParameterCursor | undefined {
    return (this.#parameters = parametersAfter(this.#request.parameters, this.usedParameters, this.#parameters));
  }

  /** Advances to the next statement of a script, past `parameterCount` parameters. Returns false if none remains. */
  advance(tail: number, parameterCount: number): boolean {
    const { mode, sql } = this.#request;
    if (mode !== 'script' || !hasStatement(sql, tail)) return false;
    this.#meter.advance(tail);
    this.offset = tail;
    this.usedParameters += parameterCount;
    return true;
  }
}
