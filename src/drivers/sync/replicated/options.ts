/** Builds the node's options from the environment and from the options of the first database that is opened. */

import path from 'node:path';
import { commandText } from '../../../base/lib/command-text.ts';
import { readEnvOptional, type Environment } from '../../../base/lib/environment.ts';
import { OPTION_NAMES, type NodeOptions } from '../../../node/options.ts';
import { DEFAULT_DIRECTORY } from '../../../node/startup/default-directory.ts';
import { memberIdentityOf, protectionOf, type MemberIdentity } from '../../../node/startup/environment.ts';
import { ignoredVariableWarnings, otherServers, replicatedFiles } from '../../../node/startup/ignored-variables.ts';
import { threadNodes, type EmbeddedNodeRecord } from '../../../node/startup/thread-nodes.ts';
import { canonicalPath } from '../../../recovery/source/canonical-path.ts';

/** How long the application waits at startup for a leader or a lock, once its node has data. */
export const STARTUP_TIMEOUT_MS = 60_000;
/** The database of clients that run no statements. It is never created. */
export const PLACEHOLDER_DATABASE = 'dqlite-node-sync';

/** The node options that can be sent to another thread. */
export type ThreadNodeOptions = Omit<NodeOptions, 'server' | 'dial' | 'host' | 'logger' | 'onFailure' | 'thread'>;

/** The options of `Node.start`, except callbacks. Omitted options are read from the environment. */
export interface ClusterOptions extends Partial<ThreadNodeOptions> {
  /**
   * The database name in the cluster. Defaults to the file's base name, in which case a second path with the same base
   * name is rejected.
   */
  readonly database?: string;
  /**
   * What a read outside a transaction sees.
   * `confirmed` (default): every write that was acknowledged before the read's callback began.
   * `leader`: every write that was acknowledged before the read itself began.
   * `local`: this thread's writes, but not always recent writes by others. Only these reads work without a quorum.
   */
  readonly reads?: 'confirmed' | 'leader' | 'local';
  /** @internal Set by `dqlite-node/register`, which keeps a copy of the database at the path. */
  readonly isPublished?: boolean;
  /** @internal Set by `dqlite-node/register` if the database does not exist, even if other connections still have it open. */
  readonly isMissing?: boolean;
}

/** Options that cannot be sent to another thread, each with the reason. */
const UNSUPPORTED_OPTIONS: Readonly<Record<string, string>> = {
  server:
    "the HTTPS server runs on the application's thread, so the node would get no network traffic while a call blocks that thread",
  dial: "the callback runs on the application's thread, so the node would get no network traffic while a call blocks that thread",
  host: 'this option is only for simulations',
  logger: "the callback would run on the application's thread, which blocks while waiting for the node",
  onFailure: 'if the node fails, the next call throws the error instead',
  thread: 'the node always runs on its own thread',
};

/**
 * Extracts the node options. Like better-sqlite3 and node:sqlite, this ignores unknown options, because libraries pass
 * their entire configuration object to the driver. Throws TypeError.
 */
export function nodeOptionsOf(options: ClusterOptions): Partial<ThreadNodeOptions> {
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(UNSUPPORTED_OPTIONS, name)) {
      throw new TypeError(`the synchronous driver does not support the option ${name}: ${UNSUPPORTED_OPTIONS[name]}`);
    }
    // Ignoring a misspelled option could silently open an empty database.
    const intended = KNOWN_NAMES.includes(name) ? undefined : KNOWN_NAMES.find(known => isMisspelling(name, known));
    if (intended !== undefined) throw new TypeError(`unknown option "${name}": did you mean ${intended}?`);
  }
  for (const name of ['archive', 'witness'] as const) {
    const location = options[name];
    if (typeof location !== 'object' || typeof location?.keys !== 'function') continue;
    throw new TypeError(
      `the synchronous driver does not support a callback as ${name}.keys: ${UNSUPPORTED_OPTIONS['logger']}. Use ${name}.keysFile`,
    );
  }
  return Object.fromEntries(Object.entries(options).filter(([name]) => OPTION_NAMES.includes(name)));
}

const KNOWN_NAMES = ['database', 'reads', ...OPTION_NAMES.filter(name => !Object.hasOwn(UNSUPPORTED_OPTIONS, name))];

/** Whether `name` is a likely typo of `known`: same letters, ignoring case, order, and one extra or missing letter. */
function isMisspelling(name: string, known: string): boolean {
  if (name === 'dir') return known === 'directory';
  const [shorter, longer] = [name, known].map(text => text.toLowerCase()).toSorted((a, b) => a.length - b.length);
  const rest = Array.from(shorter!).reduce((letters, letter) => letters.replace(letter, ''), longer!);
  return (
    shorter!.length >= 4 &&
    shorter![0] === longer![0] &&
    rest.length <= 1 &&
    rest.length === longer!.length - shorter!.length
  );
}

export type ReadMode = NonNullable<ClusterOptions['reads']>;

/** Returns the mode of reads outside transactions. Throws TypeError. */
export function readModeOf({ reads }: ClusterOptions, env: Environment): ReadMode {
  const chosen = reads ?? readEnvOptional(env, 'DQLITE_READS') ?? 'confirmed';
  if (chosen === 'confirmed' || chosen === 'local' || chosen === 'leader') return chosen;
  throw new TypeError(
    `${reads === undefined ? 'DQLITE_READS' : 'reads'} must be confirmed, leader or local, not ${chosen}`,
  );
}

/** Fills in omitted options from the environment. The node's thread adds the archive. Throws TypeError if there is no address. */
export function withEnvironmentDefaults(explicit: Partial<ThreadNodeOptions>, env: Environment): ThreadNodeOptions {
  const { address, directory = DEFAULT_DIRECTORY, join } = memberIdentityOf(explicit, env);
  if (address === undefined) {
    throw new TypeError(
      'the node needs an address, such as 10.0.0.1:9001: set DQLITE_ADDRESS or the "address" option (see ' +
        'docs/guides/synchronous-driver.md). To use the node of embed(), await its start() first',
    );
  }
  const insecure = explicit.insecure ?? isInsecure(env);
  return {
    ...explicit,
    address,
    directory,
    ...(join && { join }),
    ...(insecure && { insecure }),
    ...protectionOf({ ...explicit, insecure }, env),
  };
}

/** Whether the driver's settings name this node, or none. */
export const namesNode = ({ address, directory }: MemberIdentity, node: ThreadNodeOptions): boolean =>
  directory === undefined
    ? address === undefined || address === node.address
    : canonicalPath(path.resolve(directory)) === canonicalPath(node.directory);

/**
 * Returns the node of this thread's `embed`, unless the driver is configured with another one. Throws TypeError while that node is
 * starting, because its start needs the event loop that the driver would block.
 */
export function embeddedNodeFor(
  explicit: Partial<ThreadNodeOptions>,
  env: Environment,
): EmbeddedNodeRecord | undefined {
  const { embedded } = threadNodes();
  if (embedded === undefined || !namesNode(memberIdentityOf(explicit, env), embedded.options)) return undefined;
  if (embedded.isRunning) return embedded;
  throw new TypeError(
    "embed() is still starting this process's node: await its start() before the driver opens a database",
  );
}

/** Returns a warning for each variable that the drivers do not use, but that says where data lives or who may reach it. */
export const driverWarnings = ({ address, join = [], http }: ThreadNodeOptions, env: Environment): string[] =>
  ignoredVariableWarnings(
    {
      DQLITE_HTTP: http === undefined && 'a drop-in driver serves HTTP only with its option http',
      ...otherServers([address, ...join], env),
      ...replicatedFiles(),
    },
    env,
  );

function isInsecure(env: Environment): boolean {
  const text = readEnvOptional(env, 'DQLITE_INSECURE') ?? '0';
  if (text === '0' || text === '1') return text === '1';
  throw new TypeError(`DQLITE_INSECURE must be 0 or 1, not "${text}"`);
}

/** Returns the command that imports a file. It omits the secret, which the command reads from the environment. */
export function importCommandOf(options: ThreadNodeOptions, database: string, file: string): string {
  const { address, directory, join = [address], secretFile } = options;
  const secret = secretFile === undefined ? [] : ['--secret-file', secretFile];
  const insecure = options.insecure === true ? ['--insecure'] : [];
  const words = ['--dir', directory, '--address', address, '-s', join.join(), ...secret, ...insecure, database, file];
  return commandText(['import', ...words]);
}
