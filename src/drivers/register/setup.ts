/** What a machine reports about its flags, so that `status` can vouch for a standby (design rules, "Proof of replication"). */

import fs from 'node:fs';
import path from 'node:path';
import type { MachineSetup } from '../../protocol/lease/index.ts';
import { hashOf, unlessMissing } from './files/disk.ts';
import type { FileGlobs } from './files/globs.ts';
import type { ReplicatedFiles } from './patterns.ts';

const SHELL_VARIABLES = /^(?:_|(?:OLD)?PWD|PATH)$/;

const digestOf = (value: unknown): string => hashOf(JSON.stringify(value)).slice(0, 16);

/** The setup of a machine that replicates nothing. */
export const NO_SETUP: MachineSetup = { databases: digestOf([[], []]), paths: [], command: [], isVerified: true };

export interface SetupOptions {
  readonly files: ReplicatedFiles;
  readonly globs: FileGlobs | undefined;
  readonly command: readonly string[];
  /** The node's data directory. */
  readonly directory: string;
}

export class Setup {
  #report: MachineSetup;
  readonly #file: string;
  /** What the file contains if the application has used this setup. */
  readonly #digest: string;

  constructor({ files, globs, command, directory }: SetupOptions) {
    const cwd = process.cwd();
    const paths = [...files.paths, ...(globs?.namedRoots ?? [])];
    const relative = (text: string): string => (text === cwd ? '.' : text.replaceAll(`${cwd}/`, './'));
    // A variable such as HOME can lead the application to a directory that only happens to be the working directory.
    const variables = Object.entries(process.env).flatMap(([name, value = '']) =>
      relative(value) === value || SHELL_VARIABLES.test(name) ? [] : `${name}=${relative(value)}`,
    );
    this.#file = path.join(directory, 'verified-setup');
    this.#digest = digestOf([cwd, paths, command]);
    this.#report = {
      databases: digestOf([files.entries, files.exceptions]),
      paths: [digestOf([cwd, paths]), digestOf([paths.map(relative), variables.toSorted()])],
      command: [digestOf(command), digestOf(command.map(relative))],
      isVerified: unlessMissing(() => fs.readFileSync(this.#file, 'utf8')) === this.#digest,
    };
  }

  get report(): MachineSetup {
    return this.#report;
  }

  /** Records what an instance on this machine has shown. */
  setVerified(isVerified: boolean): void {
    if (isVerified === this.#report.isVerified) return;
    this.#report = { ...this.#report, isVerified };
    try {
      if (isVerified) fs.writeFileSync(this.#file, this.#digest);
      else fs.rmSync(this.#file, { force: true });
    } catch {
      // A full disk must not stop the application.
    }
  }
}
