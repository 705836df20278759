/** Converts client errors to Prisma errors, because applications check for Prisma codes such as P2002. */

import { DriverAdapterError, type Error as PrismaError, type MappedError } from '@prisma/driver-adapter-utils';
import { withClusterChange } from '../../base/lib/errors.ts';
import { SQLITE_BUSY } from '../../base/lib/sqlite-codes.ts';
import { DqliteError } from '../../client/index.ts';

export function invalidIsolationLevel(level: string): Error {
  return new DriverAdapterError({ kind: 'InvalidIsolationLevel', level });
}

/** Converts a client error for Prisma. An error without a Prisma code is returned unchanged, and reaches the application as is. */
export function prismaError(error: unknown, inTransaction: boolean): unknown {
  if (!(error instanceof DqliteError)) return error;
  const kind = mapError(error, inTransaction);
  if (kind === undefined) return error;
  const { message, hint } = error;
  const payload: PrismaError = {
    ...kind,
    originalCode: error.sqliteName ?? error.code,
    originalMessage: hint === undefined ? message : `${message} (${hint})`,
  };
  return new DriverAdapterError(withClusterChange(payload, error));
}

const COMMIT_ERROR_CODES: Partial<Record<MappedError['kind'], string>> = {
  ConnectionClosed: 'P1017',
  ForeignKeyConstraintViolation: 'P2003',
  SocketTimeout: 'P1008',
  TransactionWriteConflict: 'P2034',
};

/** Converts the error of a COMMIT, and sets its Prisma code, because Prisma does not convert commit errors itself. */
export function commitError(error: unknown): unknown {
  const converted = prismaError(error, true);
  if (!(converted instanceof DriverAdapterError)) return converted;
  const code = COMMIT_ERROR_CODES[converted.cause.kind];
  return code === undefined ? converted : Object.assign(converted, { code });
}

function mapError(error: DqliteError, inTransaction: boolean): MappedError | undefined {
  switch (error.code) {
    case 'SQLITE':
      return mapSqliteError(error);
    case 'CONNECTION':
    case 'NOT_LEADER':
    case 'LEADERSHIP_LOST':
      if (error.committed === 'unknown') return { kind: 'ConnectionClosed' };
      // The statement had no effect. In a transaction, report a write conflict, which makes applications retry.
      return inTransaction ? { kind: 'TransactionWriteConflict' } : { kind: 'DatabaseNotReachable' };
    case 'NO_LEADER':
      return { kind: 'DatabaseNotReachable' };
    case 'TIMEOUT':
      return { kind: 'SocketTimeout' };
    default:
      return undefined;
  }
}

function mapSqliteError({ message, sqliteCode = 1, sqliteName }: DqliteError): MappedError {
  const [, subject = ''] = /constraint failed: (.*)/.exec(message) ?? [];
  switch (sqliteName) {
    case 'SQLITE_CONSTRAINT_UNIQUE':
    case 'SQLITE_CONSTRAINT_PRIMARYKEY':
    case 'SQLITE_CONSTRAINT_ROWID':
      return { kind: 'UniqueConstraintViolation', ...parseUniqueConstraint(subject) };
    case 'SQLITE_CONSTRAINT_NOTNULL':
      return { kind: 'NullConstraintViolation', constraint: { fields: parseFieldNames(subject) } };
    case 'SQLITE_BUSY_SNAPSHOT':
    case 'SQLITE_ABORT_ROLLBACK':
      return { kind: 'TransactionWriteConflict' };
    default:
  }
  // ON DELETE RESTRICT fails with the result code for triggers, so check the message.
  if (message.includes('FOREIGN KEY constraint failed')) {
    return { kind: 'ForeignKeyConstraintViolation', constraint: { foreignKey: {} } };
  }
  if ((sqliteCode & 0xff) === SQLITE_BUSY) return { kind: 'SocketTimeout' };
  const table = /^no such table: (.*)/.exec(message)?.[1];
  if (table !== undefined) return { kind: 'TableDoesNotExist', table };
  const column = /(?:^no such column: |has no column named )(.*)/.exec(message)?.[1];
  if (column !== undefined) return { kind: 'ColumnNotFound', column };
  return { kind: 'sqlite', extendedCode: sqliteCode, message };
}

/** Parses the subject of a UNIQUE violation: `User.email, User.team`, or `index 'name'` for an index on expressions. */
function parseUniqueConstraint(
  subject: string,
): Pick<MappedError & { kind: 'UniqueConstraintViolation' }, 'constraint' | 'table'> {
  const index = /^index '(.*)'$/.exec(subject)?.[1];
  if (index !== undefined) return { constraint: { index } };
  return { constraint: { fields: parseFieldNames(subject) }, table: subject.slice(0, subject.indexOf('.')) };
}

function parseFieldNames(subject: string): string[] {
  return subject.split(', ').map(column => column.slice(column.lastIndexOf('.') + 1));
}
