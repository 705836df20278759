/**
 * Describes this machine's configuration, so that `status` can check a standby before it runs the application (design rules,
 * "Proof of replication").
 */

import fs from 'node:fs';
import path from 'node:path';
import { MAX_VARIABLES, type Concern, type MachineSetup, type MachineStatus } from '../protocol/lease/index.ts';
import { hashOf, unlessMissing } from './files/disk.ts';
import { isWithin, type FileGlobs } from './files/globs.ts';
import { canonicalPath } from '../recovery/source/canonical-path.ts';
import { LABELED_ENTRY, type ReplicatedFiles } from './patterns.ts';

const SHELL_VARIABLES = /^(?:_|(?:OLD)?PWD|PATH)$/;

/** Names of variables that probably locate the application's data. Others, such as HOME, may point to it by coincidence. */
const DATA_VARIABLES = /(?:^|_)(?:DATA|DATABASE|DB|SQLITE)(?:DIR|PATH)?(?:_|$)/i;
/** The target of a variable that points to a file of `--replicate-files`, or to a directory above a replicated path. */
const OTHER_DATA_TARGET = 'other';

const digestOf = (value: unknown): string => hashOf(JSON.stringify(value)).slice(0, 16);

/** The setup of a machine that replicates nothing. */
export const NO_SETUP: MachineSetup = { databases: digestOf([[], []]), paths: [], command: [], isVerified: true };

export interface SetupOptions {
  readonly files: ReplicatedFiles;
  readonly globs: FileGlobs | undefined;
  readonly command: readonly string[];
  /** The node's data directory. */
  readonly directory: string;
  readonly env: NodeJS.ProcessEnv;
}

/** Returns an id for the replicated data that a variable points to. Other machines see it, so it must not reveal the value. */
function dataNamedByVariable(name: string, { files, globs, env }: SetupOptions): string | undefined {
  const value = env[name]?.replace(/^(?:file|sqlite3?):([^?]*).*/s, '$1');
  // Skip values that do not look like paths, because a word such as a host name may coincide with a directory name.
  if (!value || (!/[./]/.test(value) && !/DIR|FOLDER|PATH|FILE/i.test(name))) return undefined;
  const file = canonicalPath(path.resolve(value));
  if (files.nameOf(file) !== undefined) return digestOf(files.entryOf(file));
  const roots = [...files.paths.map(text => canonicalPath(text.replace(LABELED_ENTRY, '$2'))), ...(globs?.roots ?? [])];
  return roots.some(root => isWithin(root, file)) || globs?.clusterNameOf(file, false) ? OTHER_DATA_TARGET : undefined;
}

export class SetupVerifier {
  #report: MachineSetup;
  readonly #verifiedSetupFile: string;
  /** The digest of this setup. The `verified-setup` file contains it once the application has run with this setup. */
  readonly #digest: string;
  readonly #env: NodeJS.ProcessEnv;
  /** For each environment variable, the replicated data that it points to (see `dataNamedByVariable`). */
  readonly #variableTargets = new Map<string, string | undefined>();
  /**
   * Digests of variables that differ from another machine's, but that the application has run correctly with here. Undefined
   * until the application has run under a supervisor version that compares variables.
   */
  #acceptedVariables: string | undefined;
  /** Whether the application has used the replicated paths with the environment of this process. */
  #hasRunVerified = false;

  constructor(options: SetupOptions) {
    const { files, globs, command, directory, env } = options;
    this.#env = env;
    const cwd = process.cwd();
    const paths = [...files.paths, ...(globs?.labeledRoots ?? [])];
    const relative = (text: string): string => (text === cwd ? '.' : text.replaceAll(`${cwd}/`, './'));
    // Include variables that mention the working directory, because the application may find its data through them.
    const variables = Object.entries(env).flatMap(([name, value = '']) =>
      relative(value) === value || SHELL_VARIABLES.test(name) ? [] : `${name}=${relative(value)}`,
    );
    this.#verifiedSetupFile = path.join(directory, 'verified-setup');
    this.#digest = digestOf([cwd, paths, command]);
    this.#acceptedVariables = unlessMissing(() => fs.readFileSync(`${this.#verifiedSetupFile}-variables`, 'utf8'));
    for (const name of Object.keys(env).toSorted())
      if (/^(?!DQLITE_|npm_|INIT_CWD)[\w.-]{1,100}$/.test(name) && !SHELL_VARIABLES.test(name))
        this.#variableTargets.set(name, dataNamedByVariable(name, options));
    // Ignore variables that name the working directory or one of its parents, because many unrelated variables do.
    const pointers = [...this.#variableTargets].filter(
      ([name, target]) => target && !isWithin(cwd, canonicalPath(path.resolve(env[name]!))),
    );
    this.#report = {
      variables: pointers.slice(0, MAX_VARIABLES).map(pointer => pointer.join('=')),
      databases: digestOf([files.entries, files.exceptions]),
      paths: [digestOf([cwd, paths]), digestOf([paths.map(relative), variables.toSorted()])],
      command: [digestOf(command), digestOf(command.map(relative))],
      isVerified: unlessMissing(() => fs.readFileSync(this.#verifiedSetupFile, 'utf8')) === this.#digest,
    };
  }

  get report(): MachineSetup {
    return this.#report;
  }

  /** Returns a concern if this machine's variables differ from those of the machines that have run the application. */
  concerns(machines: readonly MachineStatus[], isRunning: boolean): Concern[] {
    const env = this.#env;
    const known = machines.filter(
      ({ state, setup }) => setup?.databases === this.#report.databases && (state === 'running' || setup.isVerified),
    );
    const pointers = known.flatMap(({ setup }) => setup!.variables ?? []).map(pointer => pointer.split('='));
    const keyOf = (name: string): string => digestOf([this.#digest, name, env[name]]);
    const names = [...new Set(pointers.map(([name]) => name!))].filter(
      name =>
        !pointers.some(([other, target]) => other === name && target === this.#variableTargets.get(name)) &&
        !this.#acceptedVariables?.includes(keyOf(name)),
    );
    if (this.#hasRunVerified && (names.length > 0 || this.#acceptedVariables === undefined)) {
      this.#acceptedVariables = (this.#acceptedVariables ?? '') + names.map(name => `${keyOf(name)}\n`).join('');
      writeOrRemove(`${this.#verifiedSetupFile}-variables`, this.#acceptedVariables);
    }
    // Do not warn while an instance runs here, because the files that it opens show directly whether the setup is correct.
    if (names.length === 0 || this.#hasRunVerified || isRunning) return [];
    const message = `these variables point to replicated data on another machine, but are different or unset here, so a failover may bypass replication: ${names.join(', ')}. Set them as on that machine, and restart this supervisor. A move sends live traffic here, so use it only to verify an intended difference: declare any local databases with --local, and run "dqlite-node move"`;
    // An unset variable is only a warning, because the application may get the same path from its own settings.
    const isLikely = pointers.some(
      ([name = '', target]) =>
        names.includes(name) && env[name] && (target !== OTHER_DATA_TARGET || DATA_VARIABLES.test(name)),
    );
    // An older supervisor, which did not record variables, may have verified the setup with these same values.
    const mayBeVerified = this.#report.isVerified && this.#acceptedVariables === undefined;
    return [{ severity: isLikely && !mayBeVerified ? 'problem' : 'warning', message }];
  }

  /** Records whether an instance on this machine has shown that it uses the replicated paths. */
  setVerified(isVerified: boolean): void {
    this.#hasRunVerified = isVerified;
    if (isVerified === this.#report.isVerified) return;
    this.#report = { ...this.#report, isVerified };
    writeOrRemove(this.#verifiedSetupFile, isVerified ? this.#digest : undefined);
  }
}

function writeOrRemove(file: string, text: string | undefined): void {
  try {
    if (text === undefined) fs.rmSync(file, { force: true });
    else fs.writeFileSync(file, text, { mode: 0o600 });
  } catch {
    // A full disk must not stop the application.
  }
}
