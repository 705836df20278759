/**
 * The command line: runs a subcommand, prints errors, and sets the exit code (1 for a failure, 2 for a wrong command
 * line).
 */

import { FileError } from '../host/index.ts';
import { DqliteError } from '../lib/errors.ts';
import { VERSION } from '../lib/version.ts';
import { closestOf, UsageError } from './usage.ts';

const USAGE = `dqlite-node: dqlite (replicated SQLite) for Node.js

Run a cluster:
  dqlite-node demo       try it out: run three nodes with sample data, and show a failover
  dqlite-node serve      run a node
  dqlite-node bootstrap  bootstrap a new cluster (same as "found")
  dqlite-node status     check the health of a cluster
  dqlite-node cluster    manage members, roles, leadership and permissions
  dqlite-node secret     generate a cluster secret or client credentials

Work with databases:
  dqlite-node sql        open an SQL shell, or run SQL from an argument or a script
  dqlite-node migrate    apply schema migrations from a directory
  dqlite-node import     load an SQLite file into a database
  dqlite-node export     save a database as an SQLite file
  dqlite-node delete     delete a database

Recover data:
  dqlite-node undo       roll back tables or a database to an earlier point in time
  dqlite-node fork       copy a database, as it is now or as it was earlier
  dqlite-node restore    restore databases from an archive, without a running cluster
  dqlite-node verify     check that the archive can be restored
  dqlite-node inspect    examine a data directory, or extract a database from it
  dqlite-node recover    replace the membership of a cluster that has lost its quorum

Run "dqlite-node <command> --help" for the options of a command, or "dqlite-node --version" for the version.`;

type Command = (args: string[]) => Promise<number>;

/** Each command loads only the modules that it needs. So the shell starts without loading the server. */
const COMMANDS: Readonly<Record<string, () => Promise<Command>>> = {
  serve: async () => (await import('./serve.ts')).serve,
  bootstrap: async () => {
    const { found } = await import('./found.ts');
    return args => found(args, 'bootstrap');
  },
  found: async () => (await import('./found.ts')).found,
  demo: async () => (await import('./demo.ts')).demo,
  sql: async () => (await import('./sql.ts')).sql,
  status: async () => (await import('./status.ts')).statusCommand,
  cluster: async () => (await import('./cluster.ts')).clusterCommand,
  inspect: async () => (await import('./inspect.ts')).inspect,
  import: async () => (await import('./import.ts')).importCommand,
  export: async () => (await import('./export.ts')).exportCommand,
  delete: async () => (await import('./delete.ts')).deleteCommand,
  migrate: async () => (await import('./migrate.ts')).migrateCommand,
  restore: async () => (await import('./restore.ts')).restoreCommand,
  undo: async () => (await import('./undo.ts')).undoCommand,
  fork: async () => (await import('./fork.ts')).forkCommand,
  verify: async () => (await import('./verify.ts')).verifyCommand,
  secret: async () => (await import('./secret.ts')).secretCommand,
  recover: async () => (await import('./recover.ts')).recoverCommand,
};

async function main(args: string[]): Promise<number> {
  const [name, ...rest] = args;
  if (name === 'help' && rest.length === 1 && Object.hasOwn(COMMANDS, rest[0]!)) return main([rest[0]!, '--help']);
  if (name === undefined || name === '--help' || name === '-h' || name === 'help') {
    console.log(USAGE);
    return name === undefined ? 2 : 0;
  }
  if (name === '--version' || name === '-v' || name === 'version') {
    console.log(VERSION);
    return 0;
  }
  const load = Object.hasOwn(COMMANDS, name) ? COMMANDS[name] : undefined;
  if (load === undefined) {
    throw new UsageError(`unknown command "${name}"${closestOf(name, Object.keys(COMMANDS))}`, USAGE);
  }
  const command = await load();
  return command(rest);
}

/** Returns a short usage without the options, which would push the error message off the screen. */
function briefly(usage: string, name: string | undefined): string {
  if (name === undefined || !Object.hasOwn(COMMANDS, name)) {
    return 'dqlite-node <command> [options]\n\nRun "dqlite-node --help" for the list of commands.';
  }
  return `${usage.split('\n\n')[0]}\n\nRun "dqlite-node ${name} --help" for details.`;
}

/** Runs a command, and sets the exit code of the process. */
export async function runCommandLine(args: string[]): Promise<void> {
  // A node continues if the reader of its output has ended, or if the disk with its log file is full.
  process.stdout.on('error', () => {});
  process.stderr.on('error', () => {});
  try {
    process.exitCode = await main(args);
  } catch (error) {
    if (error instanceof UsageError) {
      console.error(`${error.message}\n\n${briefly(error.usage, args[0])}`);
      process.exitCode = 2;
      return;
    }
    if (error instanceof DqliteError) {
      console.error(`dqlite-node: ${error.message}${error.hint === undefined ? '' : `\n  hint: ${error.hint}`}`);
    } else if (error instanceof FileError) {
      console.error(`dqlite-node: ${error.message}`);
    } else {
      console.error(error);
    }
    process.exitCode = 1;
  }
}
