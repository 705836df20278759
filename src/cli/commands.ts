/** The command line: runs a subcommand, prints errors and sets the exit code (1 for a failure, 2 for a usage error). */

import { inspect } from 'node:util';
import { FileError } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { useEntryPoint } from '../base/lib/setting-names.ts';
import { VERSION } from '../base/lib/version.ts';
import { printText, printErrorText } from './print.ts';
import { didYouMean, HelpRequest, MissingServerError, UsageError } from './usage.ts';

const USAGE = `dqlite-node: dqlite (replicated SQLite) for Node.js

Run a cluster:
  dqlite-node demo       try it out: run three nodes with sample data, and show a failover
  dqlite-node serve      run a node
  dqlite-node bootstrap  bootstrap a new cluster
  dqlite-node status     check the health of a cluster
  dqlite-node cluster    manage members, roles, leadership and permissions
  dqlite-node secret     generate a cluster secret or client credentials

Run an existing application:
  dqlite-node run        run a node, and the application on one machine of the cluster, with failover
  dqlite-node move       move the application to another machine
  dqlite-node exec       run an administration tool of the application on its databases

Work with databases:
  dqlite-node sql        open an SQL shell, or run SQL from an argument or a script
  dqlite-node top        list the statements that take the most time, with index advice
  dqlite-node watch      print the rows that each commit changes, as they happen
  dqlite-node migrate    apply schema migrations from a directory
  dqlite-node check      compare indexes with their tables, after an upgrade or a restore
  dqlite-node import     load an SQLite file into a database
  dqlite-node export     save a database as an SQLite file
  dqlite-node delete     delete a database

Recover data:
  dqlite-node history    list the commits of a database, and the rows that they changed
  dqlite-node undo       roll back tables or a database to an earlier point in time
  dqlite-node fork       copy a database from its current state or from a restore point
  dqlite-node restore    restore databases from an archive, without a running cluster
  dqlite-node verify     check that the archive can be restored
  dqlite-node inspect    examine a data directory, or extract a database from it
  dqlite-node recover    replace the membership of a cluster that has lost its quorum
  dqlite-node convert    convert a data directory for C dqlite

Run "dqlite-node <command> --help" for the options of a command, or "dqlite-node --version" for the version.`;

interface Command {
  readonly USAGE: string;
  /** Resolves with the exit code. */
  readonly run: (args: string[]) => Promise<number>;
}

/** Commands are loaded on demand, so that the shell starts without loading the server. */
const COMMANDS: Readonly<Record<string, () => Promise<Command>>> = {
  serve: () => import('./serve.ts'),
  bootstrap: () => import('./bootstrap.ts'),
  run: () => import('./run.ts'),
  move: () => import('./move.ts'),
  exec: () => import('./exec.ts'),
  demo: () => import('./demo.ts'),
  sql: () => import('./sql.ts'),
  top: () => import('./top.ts'),
  watch: () => import('./watch.ts'),
  status: () => import('./status.ts'),
  cluster: () => import('./cluster.ts'),
  inspect: () => import('./inspect.ts'),
  import: () => import('./import.ts'),
  export: () => import('./export.ts'),
  delete: () => import('./delete.ts'),
  migrate: () => import('./migrate.ts'),
  check: () => import('./check.ts'),
  restore: () => import('./restore.ts'),
  history: () => import('./history.ts'),
  undo: () => import('./undo.ts'),
  fork: () => import('./fork.ts'),
  verify: () => import('./verify.ts'),
  secret: () => import('./secret.ts'),
  recover: () => import('./recover.ts'),
  convert: () => import('./convert.ts'),
};

async function main(args: string[]): Promise<number> {
  const [name, ...rest] = args;
  if (name === 'help' && rest.length === 1 && Object.hasOwn(COMMANDS, rest[0]!)) return main([rest[0]!, '--help']);
  if (name === undefined || name === '--help' || name === '-h' || name === 'help') {
    printText(USAGE);
    return name === undefined ? 2 : 0;
  }
  if (name === '--version' || name === '-v' || name === 'version') {
    printText(VERSION);
    return 0;
  }
  if (!Object.hasOwn(COMMANDS, name)) {
    printErrorText(`unknown command "${name}"${didYouMean(name, Object.keys(COMMANDS))}\n`);
    printErrorText('dqlite-node <command> [options]\n\nRun "dqlite-node --help" for the list of commands.');
    return 2;
  }
  const command = await COMMANDS[name]!();
  try {
    return await command.run(rest);
  } catch (error) {
    if (error instanceof HelpRequest) {
      printText(command.USAGE);
      return 0;
    }
    if (!(error instanceof UsageError)) throw error;
    // Print only the synopsis, because the list of options would push the error message off the screen.
    const [synopsis] = command.USAGE.split('\n\n');
    const hint = error instanceof MissingServerError ? await (await import('./development.ts')).developmentHint() : '';
    printErrorText(`${error.message}${hint}\n\n${synopsis}\n\nRun "dqlite-node ${name} --help" for details.`);
    return 2;
  }
}

/** Runs a command, and sets the exit code of the process. */
export async function runCommandLine(args: string[]): Promise<void> {
  useEntryPoint('command');
  // A node must keep running if its output pipe is closed or the disk that holds its log file is full.
  process.stdout.on('error', () => {});
  process.stderr.on('error', () => {});
  try {
    process.exitCode = await main(args);
  } catch (error) {
    if (error instanceof DqliteError) {
      printErrorText(`dqlite-node: ${error.message}${error.hint === undefined ? '' : `\n  hint: ${error.hint}`}`);
    } else if (error instanceof FileError) {
      printErrorText(`dqlite-node: ${error.message}`);
    } else {
      printErrorText(inspect(error));
    }
    process.exitCode = 1;
  }
}
