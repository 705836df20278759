/** One run of the SQL editor's text: its request, its result tables and its outcome. */

import { isTransactionControl, scanSql } from '../../../base/sql/statements.ts';
import { mayAdminister } from './access.ts';
import { databasePath, expireSchema } from './database.ts';
import { h } from './dom.ts';
import { failureText, fetchJson, IncompleteResponse, ResponseError, saveFile, streamLines } from './node.ts';
import { requestHistory } from './past.ts';
import { planTree, type PlanRow } from './plan.ts';
import { MAX_ROWS, ResultTable } from './table.ts';
import { counted, duration, number } from './words.ts';
import type { ChosenPoint } from './moments.ts';
import type { Activity, ClientActivity, CsvExport, FirstRows, RowsLine } from './responses.ts';
import type { Page } from './section.ts';

const PROGRESS_POLL_MS = 500;
const UNKNOWN_OUTCOME = 'The write may have been committed: check the data before you run it again.';

type ChangeCounts = Extract<RowsLine, { readonly rowsAffected: number }>;

export interface SqlRequest {
  readonly database: string;
  readonly text: string;
  /** Undefined for current data. */
  readonly restorePoint: ChosenPoint | undefined;
  readonly mode: 'read' | 'write' | 'plan';
}

export class Execution {
  readonly request: SqlRequest;
  /** Holds the result tables and the error. */
  readonly element = h('div.result');
  /** False for a read, even if changes are allowed. */
  readonly isWrite: boolean;
  status = '';
  /** The error of the run, which `element` shows. */
  problem: string | undefined = undefined;
  /** The progress of a long write. */
  work: ClientActivity | undefined = undefined;
  /** Whether the result is that of a single read, which can run again for an export. */
  canExport = false;
  readonly #statementCount: number;
  readonly #page: Page;
  /** Set while the statement or its export runs. */
  #controller: AbortController | undefined = undefined;

  constructor(request: SqlRequest, page: Page) {
    const { statements } = scanSql(request.text);
    this.request = request;
    this.isWrite = request.mode === 'write' && statements.some(({ isRead }) => !isRead);
    this.#statementCount = statements.length;
    this.#page = page;
  }

  get isRunning(): boolean {
    return this.#controller !== undefined;
  }

  cancel(): void {
    this.#controller?.abort();
  }

  async run(): Promise<void> {
    const { restorePoint, mode } = this.request;
    const startMs = performance.now();
    const controller = (this.#controller = new AbortController());
    this.#setStatus('Running …');
    if (this.isWrite && mayAdminister()) void this.#watchProgress();
    try {
      const summary = await (mode === 'plan'
        ? this.#showPlan(controller.signal)
        : restorePoint === undefined
          ? this.#showCurrentRows(controller)
          : this.#showPastRows(controller.signal));
      const when = restorePoint === undefined ? '' : `, as it was ${restorePoint.when}`;
      this.status = `${summary} in ${duration(performance.now() - startMs)}${when}.`;
    } catch (error) {
      this.status = '';
      this.problem = this.#explain(error, controller.signal.aborted);
      const incomplete = this.element.hasChildNodes() && ' The result below is incomplete.';
      this.element.prepend(h('p.problem', { role: 'alert' }, this.problem, incomplete));
    }
    this.#controller = undefined;
    if (this.isWrite) expireSchema();
    this.#page.redraw();
  }

  /** Runs the read again, and saves its whole result. */
  async saveAsCsv(): Promise<void> {
    const { signal } = (this.#controller = new AbortController());
    this.#setStatus('Exporting …');
    try {
      const { parts, rowCount } = await this.#fetchCsv(signal);
      saveFile(new Blob(parts, { type: 'text/csv' }), 'rows.csv');
      this.status = `Saved ${counted(rowCount, 'row')} as CSV.`;
    } catch (error) {
      this.status = `No file was saved. ${signal.aborted ? 'The export was canceled.' : failureText(error)}`;
    }
    this.#controller = undefined;
    this.#page.redraw();
  }

  readonly #setStatus = (status: string): void => {
    this.status = status;
    this.#page.redraw();
  };

  #streamRows(body: object, signal: AbortSignal): AsyncGenerator<RowsLine[]> {
    return streamLines<RowsLine>(databasePath('rows', this.request.database), body, signal);
  }

  #readPast<Result>(body: object, signal: AbortSignal): Promise<Result> {
    const { database, restorePoint, text } = this.request;
    if (this.#statementCount > 1 || scanSql(text).statements.some(isTransactionControl))
      throw new ResponseError(400, {
        message: 'a historical query is one read: run the statements one at a time, without BEGIN or COMMIT',
      });
    return requestHistory<Result>(database, { at: restorePoint!.at, ...body }, this.#setStatus, signal);
  }

  #addTable(columns: readonly string[]): ResultTable {
    const table = new ResultTable(columns);
    this.element.append(table.element);
    return table;
  }

  /** Shows the rows as they arrive. Resolves with a summary. */
  async #showCurrentRows(controller: AbortController): Promise<string> {
    const { text: sql, mode } = this.request;
    const isSingleRead = this.#statementCount === 1 && !this.isWrite;
    const requestId = mode === 'write' ? crypto.getRandomValues(new Uint32Array(4)).join('-') : undefined;
    const body = { sql, changes: mode === 'write', script: true, requestId };
    let table: ResultTable | undefined;
    for await (const lines of this.#streamRows(body, controller.signal)) {
      for (const line of lines) {
        if (Array.isArray(line)) table!.add(line);
        else if ('columns' in line) table = this.#addTable(line.columns);
        else if ('rowsAffected' in line) {
          this.canExport = isSingleRead && table !== undefined;
          return this.#summarize(table, line);
        }
      }
      // A script or a write must run to its end, so that its outcome is known.
      if (isSingleRead && table!.rowCount > MAX_ROWS) {
        controller.abort();
        this.canExport = true;
        return `The first ${number(MAX_ROWS)} rows`;
      }
      this.#setStatus(`${counted(table!.rowCount, 'row')} …`);
    }
    throw new IncompleteResponse();
  }

  #summarize(table: ResultTable | undefined, { rowsAffected, rowsRolledBack }: ChangeCounts): string {
    const changed =
      rowsRolledBack === undefined
        ? `${counted(rowsAffected, 'row')} changed`
        : `${counted(rowsRolledBack, 'row')} changed and rolled back`;
    if (this.#statementCount > 1) return `${this.#statementCount} statements${this.isWrite ? `, ${changed}` : ''}`;
    if (table === undefined) return changed;
    return `${table.rowCount > MAX_ROWS ? `The first ${number(MAX_ROWS)} of ` : ''}${counted(table.rowCount, 'row')}`;
  }

  async #showPastRows(signal: AbortSignal): Promise<string> {
    const { columns, rows, isCut } = await this.#readPast<FirstRows>({ sql: this.request.text }, signal);
    const table = this.#addTable(columns);
    for (const row of rows) table.add(row);
    this.canExport = true;
    return `${isCut ? 'The first ' : ''}${counted(rows.length, 'row')}`;
  }

  async #showPlan(signal: AbortSignal): Promise<string> {
    const rows = await this.#fetchPlan(`EXPLAIN QUERY PLAN ${this.request.text}`, signal);
    this.element.append(planTree(rows as PlanRow[]));
    return 'Query plan generated';
  }

  async #fetchPlan(sql: string, signal: AbortSignal): Promise<readonly unknown[]> {
    if (this.request.restorePoint !== undefined) return (await this.#readPast<FirstRows>({ sql }, signal)).rows;
    const rows: unknown[] = [];
    // A read-only request cannot explain a write. Without `script`, the node refuses a second statement, which would run.
    for await (const lines of this.#streamRows({ sql, changes: true }, signal)) {
      rows.push(...lines.filter(line => Array.isArray(line)));
      if ('rowsAffected' in lines.at(-1)!) return rows;
    }
    throw new IncompleteResponse();
  }

  async #fetchCsv(signal: AbortSignal): Promise<{ readonly parts: Blob[]; readonly rowCount: number }> {
    const body = { sql: this.request.text, csv: true };
    if (this.request.restorePoint !== undefined) {
      const { csv, rowCount } = await this.#readPast<CsvExport>(body, signal);
      return { parts: [new Blob([csv])], rowCount };
    }
    const parts: Blob[] = [];
    for await (const lines of this.#streamRows(body, signal)) {
      parts.push(new Blob(lines.map(line => ('csv' in line ? line.csv : ''))));
      const last = lines.at(-1)!;
      if ('rowCount' in last) return { parts, rowCount: last.rowCount };
    }
    throw new IncompleteResponse();
  }

  async #watchProgress(): Promise<void> {
    const { database, text } = this.request;
    const isThisWrite = (work: ClientActivity): boolean =>
      work.database === database && (work.holdsLock || work.isCommitting) && text.includes(work.sql!.trim());
    for (;;) {
      await new Promise(resolve => setTimeout(resolve, PROGRESS_POLL_MS));
      if (!this.isRunning) return;
      const answer = await fetchJson<Activity>('running').catch(() => undefined);
      this.work = answer?.clients.find(work => work.sql !== undefined && isThisWrite(work));
      this.#page.redraw();
    }
  }

  #explain(error: unknown, isCanceled: boolean): string {
    if (isCanceled) return this.isWrite ? `Canceled, unless it had begun to commit. ${UNKNOWN_OUTCOME}` : 'Canceled.';
    if (!(error instanceof ResponseError))
      return this.isWrite ? `The response was lost. ${UNKNOWN_OUTCOME}` : failureText(error);
    const { mode, text } = this.request;
    const needsChanges =
      mode === 'read' && error.code === 'SQLITE_PERM' && scanSql(text).statements.some(({ isRead }) => !isRead);
    return needsChanges ? 'This statement would modify the database, and changes are not allowed.' : failureText(error);
  }
}
