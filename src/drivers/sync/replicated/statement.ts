/** A prepared statement for a replicated database. */

import { isTransactionControl, scanSql, type StatementInfo } from '../../../base/sql/statements.ts';
import { pragmaOf, type Pragma } from '../../../base/sql/pragma.ts';
import { NO_STATEMENT_MESSAGE, SEVERAL_STATEMENTS_MESSAGE } from '../connection.ts';
import type { ColumnOrigin, DriverStatement, RawValue } from '../connection.ts';
import { parametersOf, expandParameters } from '../parameter-text.ts';
import type { SchemaCopy } from './schema-copy.ts';
import { emulatedColumnsOf, changesConnectionSetting } from './settings.ts';

export class ReplicatedStatement implements DriverStatement {
  readonly sql: string;
  readonly info: StatementInfo;
  readonly pragma: Pragma | undefined;
  /** The result columns, if this is a PRAGMA that the driver emulates. */
  readonly emulatedColumns: readonly string[] | undefined;
  readonly isReadOnly: boolean;
  readonly returnsRows: boolean;
  readonly parameters: readonly (string | undefined)[];
  readonly #schema: SchemaCopy;

  /** Throws RangeError unless `sql` is exactly one statement. */
  constructor(sql: string, schema: SchemaCopy) {
    const { statements } = scanSql(sql);
    if (statements.length === 0) throw new RangeError(NO_STATEMENT_MESSAGE);
    if (statements.length > 1) throw new RangeError(SEVERAL_STATEMENTS_MESSAGE);
    const info = statements[0]!;
    this.sql = sql;
    this.info = info;
    this.#schema = schema;
    this.pragma = info.kind === 'pragma' ? pragmaOf(sql) : undefined;
    this.emulatedColumns = this.pragma && emulatedColumnsOf(this.pragma);
    const compiled = this.#compile();
    this.isReadOnly = compiled?.isReadOnly ?? (info.isRead || info.kind === 'pragma');
    this.returnsRows = compiled?.returnsRows ?? (info.returnsRows && this.emulatedColumns?.length !== 0);
    this.parameters = compiled?.parameters ?? parametersOf(sql);
  }

  #compile(): DriverStatement | undefined {
    if (this.emulatedColumns !== undefined) return undefined;
    // ROLLBACK must work without a leader, when the schema may be unknown. PRAGMAs that change a setting bypass the
    // schema copy too, because SQLite applies them at compile time.
    const needsNoSchema = isTransactionControl(this.info) || changesConnectionSetting(this.pragma, false);
    return needsNoSchema ? this.#schema.compileSchemaless(this.sql) : this.#schema.compile(this.sql, this.info.isRead);
  }

  columns(): readonly ColumnOrigin[] {
    if (this.emulatedColumns !== undefined) {
      return this.emulatedColumns.map(name => ({ name, column: null, table: null, database: null, type: null }));
    }
    this.#schema.invalidate();
    return this.#compile()?.columns() ?? [];
  }

  expandSql(values: readonly RawValue[]): string {
    const select = this.#schema.compileSchemaless('SELECT ?');
    return expandParameters(this.sql, this.parameters, values, value =>
      select.expandSql([value]).slice('SELECT '.length),
    );
  }
}
