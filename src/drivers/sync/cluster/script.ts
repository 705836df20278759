/** Splits a script into statements. */

import { isTransactionControl, scanSql, type StatementText } from '../../../base/sql/statements.ts';
import { splitStatements } from '../../../base/sql/words.ts';

export interface Piece {
  readonly text: string;
  readonly statements: readonly StatementText[];
}

export const pieceOf = (text: string): Piece => ({ text, statements: scanSql(text).statements });

/** Applications pass BEGIN, COMMIT and savepoint statements to `exec` for each transaction. */
const shortScripts = new Map<string, readonly Piece[]>();
const MAX_SHORT_SCRIPTS = 32;
const MAX_SHORT_LENGTH = 64;

/** Returns each statement with the comments before it. */
export function statementsOf(sql: string): readonly Piece[] {
  if (sql.length > MAX_SHORT_LENGTH) return split(sql);
  let pieces = shortScripts.get(sql);
  if (pieces === undefined) {
    if (shortScripts.size === MAX_SHORT_SCRIPTS) shortScripts.clear();
    shortScripts.set(sql, (pieces = split(sql)));
  }
  return pieces;
}

function split(sql: string): Piece[] {
  return Array.from(splitStatements(sql), ({ text }) => pieceOf(text.trim())).filter(
    ({ statements }) => statements.length > 0,
  );
}

/** Whether a statement can be batched with others: it returns no rows, and the driver has nothing to do for it. */
const isPlain = ({ statements }: Piece): boolean =>
  statements.every(
    statement => !statement.givesRows && !isTransactionControl(statement) && statement.verb !== 'VACUUM',
  );

/** Joins consecutive statements that can be sent as one batch. */
export function joined(pieces: readonly Piece[]): readonly Piece[] {
  if (pieces.length === 1) return pieces;
  const groups: Piece[][] = [];
  for (const piece of pieces) {
    const last = groups.at(-1);
    if (last !== undefined && isPlain(last[0]!) && isPlain(piece)) last.push(piece);
    else groups.push([piece]);
  }
  return groups.map(group => ({
    text: group.map(({ text }) => text).join('\n'),
    statements: group.flatMap(({ statements }) => statements),
  }));
}
