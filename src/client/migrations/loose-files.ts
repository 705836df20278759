/** Finds pending SQL files that lie beside another tool's migrations, although that tool ignores them. */

import type { ToolHistory } from './history.ts';
import type { Migration, MigrationRejection } from './migration.ts';
import type { ToolMatches } from './tool-history.ts';
import { TOOLS, type MigrationTool } from './tools.ts';

type MatchedHistory = ToolHistory & ToolMatches;

export interface LooseFile extends MigrationRejection {
  readonly state: 'pending' | 'blocked';
}

/**
 * Returns the state of a pending migration if it is a loose file. It is blocked if the tool has applied migrations that
 * `dqlite_migration` does not list: somebody may then have run the file by hand, which leaves no record.
 * `earlierPending` names the first pending migration before it, which a baseline would also mark as applied.
 */
export function checkLooseFile(
  migration: Migration,
  migrations: readonly Migration[],
  histories: readonly MatchedHistory[],
  earlierPending: string | undefined,
): LooseFile | undefined {
  if (migration.name !== migration.file) return undefined;
  const related = histories.filter(({ tracksDirectory }) => tracksDirectory);
  // Wrangler and sqlx run such files, whatever else the directory contains.
  if (related.some(({ tool }) => tool.keyOf(migration) !== undefined)) return undefined;
  const owners = TOOLS.filter(
    tool =>
      tool.layout !== undefined &&
      tool.keyOf(migration) === undefined &&
      (related.some(history => history.tool === tool) || hasLayoutOf(tool, migrations)),
  );
  const history = histories.find(({ tool, hasForeignRows }) => hasForeignRows && owners.includes(tool));
  if (history !== undefined) return blockedFile(migration, history, earlierPending);
  const [owner] = owners;
  return owner && { state: 'pending', reason: `is a file that ${owner.name} ignores, but migrate runs it` };
}

function hasLayoutOf({ layout }: MigrationTool, migrations: readonly Migration[]): boolean {
  const count = migrations.filter(({ format }) => format === layout!.format).length;
  // A plain directory can have a few .up.sql files, because that name turns section markers off.
  return layout!.format === 'up/down' ? count > migrations.length / 2 : count > 0;
}

function blockedFile(
  { name }: Migration,
  { tool, table }: MatchedHistory,
  earlierPending: string | undefined,
): LooseFile {
  const choices = `if it must run, make it a new ${tool.name} migration (${tool.layout!.example}). Otherwise move it out of the directory`;
  return {
    state: 'blocked',
    reason: `is a file that ${tool.name} ignores, so ${table.name} does not show whether it has already been run`,
    hint:
      earlierPending === undefined
        ? `${choices}, or mark it as applied with --baseline --to ${name}`
        : `${choices}. To mark it as applied, first apply the pending migration ${earlierPending} with ${name} moved away. ` +
          'Then move it back and baseline up to it at once, because the next migrate may run it',
  };
}
