/** Defaults for options from `DQLITE_*` variables. An option on the command line always takes precedence. */

import type { Protection } from '../base/host/index.ts';
import {
  readEnvAddresses,
  readEnvList,
  readEnvSecret,
  readEnvStrict,
  withConfigErrors,
} from '../base/lib/environment.ts';
import type { Environment } from '../base/lib/environment.ts';
import { withUsageErrors } from './usage.ts';

/** The synchronous driver's address variables. Commands read them too, so that they work in an application's environment. */
const DRIVER_SERVER_VARIABLES = ['DQLITE_JOIN', 'DQLITE_ADDRESS'];

/** Reads a variable that selects the data to operate on. Throws DqliteError CONFIGURATION if it is empty. */
export const nonEmptyVariable = (name: string): string | undefined =>
  withConfigErrors(() => readEnvStrict(process.env, name));

/** Reads variables of a node. Throws UsageError for a malformed one, so that a service manager does not restart the node. */
export const readVariables = <T>(read: (env: Environment) => T): T =>
  withUsageErrors(() => withConfigErrors(() => read(process.env)));

/** Returns the first variable that lists servers, with its addresses. Throws DqliteError CONFIGURATION. */
export function serversVariable(): { readonly name: string; readonly servers: readonly string[] } | undefined {
  const name = ['DQLITE_SERVERS', ...DRIVER_SERVER_VARIABLES].find(one => process.env[one] !== undefined);
  return name === undefined
    ? undefined
    : { name, servers: withConfigErrors(() => readEnvAddresses(process.env, name)!) };
}

/**
 * Returns the secret in the environment. It omits DQLITE_SECRET_FILE if that belongs to a different cluster than `servers` (from
 * `-s`): a script in an application's environment may target an unencrypted cluster, and would fail with the application's secret.
 * Throws DqliteError CONFIGURATION for an empty variable, unless `isOptional`.
 */
export function secretVariable(servers: readonly string[] | undefined, isOptional: boolean): Protection {
  const { env } = process;
  const application = DRIVER_SERVER_VARIABLES.flatMap(name => readEnvList(env, name));
  const known = [...application, ...readEnvList(env, 'DQLITE_SERVERS')];
  const isOther = application.length > 0 && servers?.some(server => known.includes(server)) === false;
  return (
    withConfigErrors(() => readEnvSecret(isOther ? { ...env, DQLITE_SECRET_FILE: undefined } : env, isOptional)) ?? {}
  );
}
