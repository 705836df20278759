/** Splits a script into statements. */

import { isTransactionControl, scanSql, stageAfter, type Stage, type StatementText } from '../../lib/sql/statements.ts';
import { tokensOf } from '../../lib/sql/tokens.ts';

export interface Piece {
  readonly text: string;
  readonly statements: readonly StatementText[];
}

export const pieceOf = (text: string): Piece => ({ text, statements: scanSql(text).statements });

/** Returns each statement with the comments before it. */
export function statementsOf(sql: string): Piece[] {
  const pieces: Piece[] = [];
  let start = 0;
  let stage: Stage = 'none';
  const cut = (end: number): void => {
    const piece = pieceOf(sql.slice(start, end).trim());
    if (piece.statements.length > 0) pieces.push(piece);
    start = end;
  };
  for (const token of tokensOf(sql)) {
    const next = stageAfter(stage, sql, token);
    stage = next === 'end' ? 'none' : next;
    if (next === 'end') cut(token.end);
  }
  cut(sql.length);
  return pieces;
}

/** Whether a statement can be batched with others: it returns no rows, and the driver has nothing to do for it. */
const isPlain = ({ statements }: Piece): boolean =>
  statements.every(
    statement => !statement.givesRows && !isTransactionControl(statement) && statement.verb !== 'VACUUM',
  );

/** Joins consecutive statements that can be sent as one batch. */
export function joined(pieces: readonly Piece[]): Piece[] {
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
