/**
 * Reports the variables that say where data lives or who may reach it, but that an entry point does not use. Reading them would let
 * an application's environment open a node or take its port, and rejecting them could keep a node with data from starting.
 * docs/reference/environment.md has the whole table.
 */

import { readEnvList, readEnvOptional, type Environment } from '../../base/lib/environment.ts';
import { threadNodes } from './thread-nodes.ts';

/** Maps each unused variable to what the user should do instead. A variable without advice is in use, or is overridden. */
export type UnusedVariables = Readonly<Record<`DQLITE_${string}`, string | false>>;

/** Returns a warning for each of these variables that has a value. */
export function ignoredVariableWarnings(unused: UnusedVariables, env: Environment): string[] {
  return Object.entries(unused).flatMap(([name, advice]) =>
    advice === false || readEnvOptional(env, name) === undefined ? [] : `${name} is ignored: ${advice}`,
  );
}

/** The variable often lists a member's own cluster, for the commands. That deserves no warning. */
export const otherServers = (members: readonly string[], env: Environment): UnusedVariables => ({
  DQLITE_SERVERS:
    !readEnvList(env, 'DQLITE_SERVERS').some(server => members.includes(server)) &&
    `this process uses the cluster of ${[...new Set(members)].join(', ')}`,
});

export function replicatedFiles(): UnusedVariables {
  const advice = !threadNodes().hasHook && 'only "dqlite-node run" and dqlite-node/register replicate files';
  return { DQLITE_REPLICATE: advice, DQLITE_REPLICATE_FILES: advice };
}
