/** Checks that a supervised application's data is actually being replicated (design rules, "Proof of replication"). */

import fs from 'node:fs';
import path from 'node:path';
import {
  environmentOf,
  isNodejsProcess,
  listeningSockets,
  openFilesOf,
  otherProcessIds,
  type ListeningSocket,
} from '../base/host/processes.ts';
import { shellQuote } from '../base/lib/command-text.ts';
import type { Concern } from '../protocol/lease/index.ts';
import { TEMP_PREFIX } from './copies/copy-record.ts';
import { hookRequireFlag } from './environment.ts';
import { HookReports } from './evidence.ts';
import { headerOf } from '../drivers/sync/file-header.ts';
import type { ReplicatedFiles } from './patterns.ts';

export const HOOK_ADVICE =
  'If a start script sets NODE_OPTIONS, keep the inherited value: NODE_OPTIONS="$NODE_OPTIONS --more"';
const WILDCARD_HOSTS = ['0.0.0.0', '::'];
const MAX_LISTED_FILES = 3;
/** How often to look for databases that native code has opened, while no replicated one is in use. */
const SEARCH_INTERVAL_MS = 5000;
/** How long a process that has inherited its listening socket may take to load the hook. */
const HOOK_LOAD_TIMEOUT_MS = 30_000;

const inodeOf = (file: string): bigint | undefined => fs.statSync(file, { bigint: true, throwIfNoEntry: false })?.ino;

export const formatList = (files: readonly string[]): string =>
  files.slice(0, MAX_LISTED_FILES).join(', ') + (files.length > MAX_LISTED_FILES ? ' and more' : '');

/**
 * Creates a `node` shim in the instance's `directory`, and returns PATH with the shim in front. The shim restores the hook,
 * because shell scripts often overwrite NODE_OPTIONS.
 */
export function pathWithShim(directory: string, { PATH = '' }: NodeJS.ProcessEnv): string | undefined {
  const bin = path.join(directory, 'bin');
  if (bin.includes(':') || !PATH.split(':').some(item => fs.existsSync(path.join(item, 'node')))) return undefined;
  const option = shellQuote(hookRequireFlag());
  const script = [
    // Prefer bash: unlike dash, it passes on variables with names such as "a.b". With -p, it reads no startup file.
    fs.existsSync('/bin/bash') ? '#!/bin/bash -p' : '#!/bin/sh',
    `case $NODE_OPTIONS in *${option}*) ;; *) [ -z "$DQLITE_REPLICATE$DQLITE_REPLICATE_SERVICE" ] || export NODE_OPTIONS="$NODE_OPTIONS "${option} ;; esac`,
    'set -f; IFS=:',
    // Remove the shim from PATH, or a version manager's shim that searches PATH again would loop back to it.
    'rest=; for one in $PATH; do',
    `  [ "$one" = ${shellQuote(bin)} ] || rest=\${rest:+$rest:}$one`,
    'done',
    'found=$(PATH=$rest command -v node) || { echo "node: command not found" >&2; exit 127; }',
    'case $found in */shims/*) PATH=$rest ;; esac',
    'exec "$found" "$@"',
  ];
  fs.mkdirSync(bin);
  fs.writeFileSync(path.join(bin, 'node'), `${script.join('\n')}\n`, { mode: 0o755 });
  return `${bin}:${PATH}`;
}

export class ReplicationCheck {
  readonly #files: ReplicatedFiles;
  readonly #hookReports: HookReports;
  readonly #listPids: () => readonly number[];
  /** The ids of the listening sockets at the last successful check, joined by commas. */
  #checkedSockets = '';
  /** For each listening process that is still loading the hook, the deadline by which it must have loaded it. */
  readonly #loadDeadlines = new Map<number, number>();
  #nextSearchMs = 0;
  readonly #cwd: string;
  /** The inode of the working directory when the instance starts. Undefined if it holds no replicated database. */
  readonly #cwdInode: bigint | undefined;
  /** The concerns that still apply to this machine after the instance has ended, as of the last read of `concerns`. */
  concernsAfterExit: Concern[] = [];

  constructor(files: ReplicatedFiles, directory: string, cwd: string, processes: () => readonly number[]) {
    this.#files = files;
    this.#cwd = cwd;
    this.#cwdInode = files.mayContain(cwd) ? inodeOf(cwd) : undefined;
    this.#hookReports = new HookReports(fs.realpathSync(directory));
    this.#listPids = processes;
  }

  /** Whether connections may be forwarded to this address. Throws if a Node.js process serves it without the hook. */
  mayServe({ host, port }: Omit<ListeningSocket, 'socket'>): boolean {
    const all = listeningSockets();
    const key = all.map(({ socket }) => socket).join();
    if (key !== this.#checkedSockets) {
      const onPort = all.filter(item => item.port === port);
      const exact = onPort.filter(item => item.host === host);
      const direct = exact.length > 0 ? exact : onPort.filter(item => WILDCARD_HOSTS.includes(item.host));
      if (!this.#requireHook(otherProcessIds(), direct)) return false;
      // Behind a proxy, any listener may be the application, so check them all until one opens a replicated database.
      const mayBeAny = !this.#hookReports.hasOpenedReplicated && !this.#isServedByNodejs(direct);
      if (mayBeAny && !this.#requireHook(this.#listPids(), all)) return false;
      this.#loadDeadlines.clear();
      this.#checkedSockets = key;
    }
    return this.hasHook;
  }

  get hasHook(): boolean {
    return this.#hookReports.hasHook;
  }

  /** Whether the instance uses the configured paths: false if it opened an unlisted database, undefined until it opens a database. */
  get usesListedPaths(): boolean | undefined {
    const { hasHook, hasOpenedReplicated, unlistedDatabases } = this.#hookReports;
    if (unlistedDatabases.length > 0) return false;
    return hasHook && (hasOpenedReplicated || this.#files.entries.length === 0) ? true : undefined;
  }

  #isServedByNodejs(sockets: readonly ListeningSocket[]): boolean {
    return this.#listPids().some(pid => isNodejsProcess(pid) && listenerOf(openFilesOf(pid), sockets) !== undefined);
  }

  /** Throws if a listening Node.js process does not have the hook. Returns false while a process is still loading it. */
  #requireHook(pids: readonly number[], sockets: readonly ListeningSocket[]): boolean {
    let isLoaded = true;
    for (const pid of pids.filter(isNodejsProcess)) {
      const open = openFilesOf(pid);
      const listener = listenerOf(open, sockets);
      if (listener === undefined || open.includes(this.#hookReports.hookFile)) continue;
      isLoaded = false;
      // Check again that the process is alive, because an exiting process closes its files one by one.
      if (this.#isLoading(pid) || !isNodejsProcess(pid)) continue;
      throw new Error(
        `its Node.js process ${pid} listens on port ${listener.port} without dqlite-node's hook, so its writes would not be replicated. ${HOOK_ADVICE}`,
      );
    }
    return isLoaded;
  }

  /** Whether a process may still be loading the hook. With an inherited socket, a process listens before it has run any code. */
  #isLoading(pid: number): boolean {
    const options = environmentOf(pid).find(entry => entry.startsWith('NODE_OPTIONS='));
    if (options?.includes(hookRequireFlag()) !== true) return false;
    if (!this.#loadDeadlines.has(pid)) this.#loadDeadlines.set(pid, performance.now() + HOOK_LOAD_TIMEOUT_MS);
    return performance.now() < this.#loadDeadlines.get(pid)!;
  }

  get concerns(): Concern[] {
    const evidence = this.#hookReports;
    if (!evidence.hasHook) {
      return [
        {
          severity: 'problem',
          message: `no process of the application has loaded dqlite-node's hook yet. ${HOOK_ADVICE}`,
        },
      ];
    }
    if (this.#cwdInode !== undefined && inodeOf(this.#cwd) !== this.#cwdInode) {
      const message = `${this.#cwd} has been replaced since the application started, so its relative paths lead to files that are not replicated: restart the application`;
      return [{ severity: 'problem', message }];
    }
    const { hasOpenedReplicated } = evidence;
    if (!hasOpenedReplicated) this.#findUnlistedDatabases();
    const { unlistedDatabases } = evidence;
    const lasting = `its last instance here used ${formatList(unlistedDatabases)}, and no replicated database: correct the application or --replicate, and restart this machine's supervisor. Its writes are only in that file`;
    this.concernsAfterExit =
      unlistedDatabases.length === 0 || hasOpenedReplicated ? [] : [{ severity: 'problem', message: lasting }];
    if (unlistedDatabases.length === 0) return [];
    const message = hasOpenedReplicated
      ? `a failover loses the data in ${formatList(unlistedDatabases)}: add it to --replicate, or declare it with --local`
      : `the application uses ${formatList(unlistedDatabases)}, which is not replicated, and does not use ${formatList(String(this.#files).split(',')) || 'a replicated database'}: correct the application's database path (check its environment variables), or declare the file with --local. If --replicate is wrong, stop the standbys, then this machine, and start all with the correct path. Correcting the application's path does not import what it has written to that file: merge those rows by hand`;
    return [{ severity: hasOpenedReplicated ? 'warning' : 'problem', message }];
  }

  /** Records open SQLite files that are not replicated, which finds the databases of drivers that the hook does not intercept. */
  #findUnlistedDatabases(): void {
    if (performance.now() < this.#nextSearchMs) return;
    this.#nextSearchMs = performance.now() + SEARCH_INTERVAL_MS;
    for (const file of new Set(this.#listPids().flatMap(openFilesOf))) {
      // The hook writes the copies that it publishes from within the application's process.
      if (path.basename(file).startsWith(TEMP_PREFIX)) continue;
      if (isSqliteFile(file) && this.#files.isUnlisted(file)) this.#hookReports.recordUnlisted(file);
    }
  }
}

const listenerOf = (open: readonly string[], sockets: readonly ListeningSocket[]): ListeningSocket | undefined =>
  sockets.find(({ socket }) => open.includes(socket));

function isSqliteFile(file: string): boolean {
  try {
    // Check the size before reading, because some files in /proc block their reader. Those report a size of 0.
    const stats = path.isAbsolute(file) ? fs.statSync(file) : undefined;
    return stats?.isFile() === true && stats.size >= 512 && headerOf(file).indexOf('SQLite format 3\0') === 0;
  } catch {
    return false;
  }
}
