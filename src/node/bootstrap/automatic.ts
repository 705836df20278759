/** For nodes whose application bootstraps the cluster at startup. */

import { createLogger, type Logger } from '../../base/host/index.ts';

const HINT = 'start the application on every machine in the join list: the cluster is then bootstrapped automatically';

const withHint = (fields: { readonly hint?: unknown }): object =>
  typeof fields.hint === 'string' && fields.hint.includes('dqlite-node bootstrap') ? { ...fields, hint: HINT } : fields;

/** Returns a logger that replaces the hint to run `dqlite-node bootstrap`. */
export function withAutomaticBootstrapHint(logger: Logger): Logger {
  return createLogger(level => (fields, message) => logger[level](withHint(fields), message));
}
