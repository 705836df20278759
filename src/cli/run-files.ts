/** Implements `dqlite-node run --replicate`: loads the hook into the application, imports its files, and keeps local copies. */

import { fileURLToPath } from 'node:url';
import { nodejsHost, waitAtMost, type Logger } from '../base/host/index.ts';
import { readEnvOptional, withConfigErrors } from '../base/lib/environment.ts';
import { messageOf } from '../base/lib/errors.ts';
import type { Cluster } from '../client/index.ts';
import {
  invalidateFileImport,
  GlobHistory,
  maxFileAgeOf,
  FileGlobs,
  FileService,
  globRootChangeError,
  hookRequireFlag,
  ReplicationCheck,
  isDeleteAllowed,
  parseGlobs,
  pathWithShim,
  ReplicatedFiles,
  SetupVerifier,
  SupervisedFiles,
  type FilesOptions,
  type InvalidateImportOptions,
} from '../supervisor/index.ts';
import type { Node } from '../node/index.ts';
import { checkDefaultDirectory } from '../node/startup/default-directory.ts';
import type { OptionValues } from './options.ts';
import type { RUN_OPTIONS } from './run-options.ts';
import { addressText, probeEndpoint } from '../supervisor/process/index.ts';
import type { Endpoint, Machine, InstanceMonitor, StartingInstance } from '../supervisor/process/index.ts';
import { durationOption } from './units.ts';
import { UsageError, withUsageErrors } from './usage.ts';

const WEEK_SECONDS = 7 * 86_400;
/** How long starting the application waits for fresh database copies. The hook also refreshes a copy on access. */
const COPY_REFRESH_TIMEOUT_MS = 200;
/** How long the lease is kept after the application exits, to record that it is suspended. On a timeout, that is recorded later. */
const RECORD_SUSPENSION_TIMEOUT_MS = 10_000;
/** How long the application may take to load the hook before the supervisor reports a problem. */
const HOOK_LOAD_TIMEOUT_MS = 2000;

export interface RunContext {
  readonly node: Node;
  readonly cluster: Cluster;
  readonly nodeOptions: FilesOptions['node'];
  readonly machine: Machine;
  readonly application: string;
  readonly to: Endpoint | undefined;
  readonly logger: Logger;
  /** Called after the first import. */
  readonly onReady: () => void;
}

interface LaunchOptions {
  readonly command: readonly string[];
  /** The node's data directory. */
  readonly directory: string;
  readonly hasDefaultDirectory: boolean;
  /** The paths that the node itself uses. No `--replicate-files` glob may match them. */
  readonly reservedPaths: readonly string[];
}

const splitLists = (lists: readonly string[]): string[] =>
  lists.flatMap(list => list.split(',').map(entry => entry.trim())).filter(Boolean);

type FileStoreContext = Pick<RunContext, 'node' | 'cluster' | 'nodeOptions' | 'application'>;

const storeOptionsOf = (
  { node, cluster, nodeOptions, application }: FileStoreContext,
  files: ReplicatedFiles,
): InvalidateImportOptions => ({
  application,
  cluster,
  record: new GlobHistory(nodeOptions.directory, files),
  connect: (database, epoch) => node.connect(database, { epoch }),
});

const localFilesOf = ({ local }: OptionValues<typeof RUN_OPTIONS>): string[] =>
  splitLists(local ?? [readEnvOptional(process.env, 'DQLITE_LOCAL') ?? '']);

const withNodejsOption = (option: string): string => `${process.env['NODE_OPTIONS'] ?? ''} ${option}`.trim();

/** Returns the variables that load the hook, which then only rejects unlisted databases, into an application without files. Throws UsageError. */
export function envWithoutFiles(values: OptionValues<typeof RUN_OPTIONS>): NodeJS.ProcessEnv {
  const { local } = withUsageErrors(() =>
    withConfigErrors(() => new ReplicatedFiles([], process.cwd(), localFilesOf(values))),
  );
  const hook = fileURLToPath(new URL('../../src/cli/optional-hook.cjs', import.meta.url));
  return { NODE_OPTIONS: withNodejsOption(`--require ${JSON.stringify(hook)}`), DQLITE_LOCAL: local.join() };
}

/** Runs before each start of an application that has neither `--replicate` nor `--replicate-files`. */
export async function prepareWithoutFiles(
  context: FileStoreContext,
  { epoch, signal }: StartingInstance,
): Promise<undefined> {
  await invalidateFileImport(storeOptionsOf(context, new ReplicatedFiles([])), epoch, signal);
}

export class FileReplication {
  /** The environment variables that load the hook into the application. */
  readonly env: NodeJS.ProcessEnv;
  readonly setup: SetupVerifier;
  readonly #files: ReplicatedFiles;
  /** Replicates files that are not databases. Undefined without `--replicate-files`. */
  readonly #service: FileService | undefined;
  readonly #maxAgeMs: number | undefined;
  readonly #clock = nodejsHost().clock;
  readonly #cwd = process.cwd();
  #checkGlobRoots: (() => string | undefined) | undefined = undefined;
  #running:
    | { readonly supervised: SupervisedFiles; readonly machine: Machine; readonly store: InvalidateImportOptions }
    | undefined = undefined;

  /** Resolves with undefined if no files are to be replicated. Rejects with UsageError. */
  static async open(
    values: OptionValues<typeof RUN_OPTIONS>,
    { reservedPaths, hasDefaultDirectory, ...launch }: LaunchOptions,
  ): Promise<FileReplication | undefined> {
    const { env } = process;
    const lists = values.replicate ?? [readEnvOptional(env, 'DQLITE_REPLICATE') ?? []].flat();
    const globLists = values['replicate-files'] ?? [readEnvOptional(env, 'DQLITE_REPLICATE_FILES') ?? []].flat();
    if (lists.length + globLists.length === 0) return undefined;
    const text = values['file-age-seconds'];
    const age = text === 'off' ? text : durationOption('file-age-seconds', text, [1, WEEK_SECONDS])?.toString();
    const patterns = splitLists(lists);
    const globs = splitLists(globLists);
    if (lists.length > 0 && patterns.length === 0)
      throw new UsageError('--replicate requires the path of a database file');
    if (globLists.length > 0 && globs.length === 0) throw new UsageError('--replicate-files requires a glob');
    if (globs.length > 0 && values.all === true)
      throw new UsageError('--replicate-files cannot be combined with --all: only one machine may write the files');
    try {
      const databases = new ReplicatedFiles(patterns, process.cwd(), localFilesOf(values));
      if (hasDefaultDirectory) checkDefaultDirectory(databases.roots);
      const fileGlobs =
        globs.length === 0 ? undefined : new FileGlobs(parseGlobs(globs, databases.local, reservedPaths), databases);
      const service = fileGlobs && new FileService(fileGlobs);
      const setup = new SetupVerifier({ ...launch, files: databases, globs: fileGlobs, env });
      const files = new FileReplication(databases, service, setup, age ?? env['DQLITE_FILE_AGE']);
      files.#checkGlobRoots = fileGlobs && (() => globRootChangeError(globs, fileGlobs.settings, files.#cwd));
      files.env['DQLITE_REPLICATE_SERVICE'] = await service?.listen();
      if (values['allow-delete'] === true || isDeleteAllowed(env)) files.env['DQLITE_ALLOW_DELETE'] = '1';
      return files;
    } catch (error) {
      throw error instanceof TypeError ? new UsageError(error.message) : error;
    }
  }

  private constructor(
    files: ReplicatedFiles,
    service: FileService | undefined,
    setup: SetupVerifier,
    age: string | undefined,
  ) {
    this.setup = setup;
    this.#service = service;
    this.#files = files;
    this.env = {
      NODE_OPTIONS: withNodejsOption(hookRequireFlag()),
      DQLITE_REPLICATE: String(files),
      DQLITE_LOCAL: files.local.join(),
      DQLITE_FILE_AGE: age,
    };
    this.#maxAgeMs = maxFileAgeOf(this.env);
  }

  get awaitsFirstImport(): boolean {
    return (this.#running?.supervised.awaitsFirstImport ?? true) || this.#service?.awaitsFirstImport === true;
  }

  get isRepairing(): boolean {
    return this.#service?.repairs.isWanted === true;
  }

  /** The directories that receive copies of the databases. Without copies, they may be read-only. */
  get copyDirectories(): string[] {
    return this.#maxAgeMs === undefined ? [] : this.#files.directories;
  }

  /** See `MachineStatus.files`. */
  get digest(): string | undefined {
    return this.#service?.digest;
  }

  /** Imports existing files, and then keeps a copy of each database at its path. Rejects if the first import fails. */
  async run(context: RunContext): Promise<void> {
    const { node, nodeOptions, machine, application, to, logger, onReady } = context;
    const store = storeOptionsOf(context, this.#files);
    const changed = (): void => {
      machine.reportConcerns('files', supervised.concerns);
      const message = this.#checkGlobRoots?.();
      machine.reportConcerns('globs', message === undefined ? [] : [{ severity: 'problem', message }]);
    };
    const isMember = (address: string): boolean =>
      node.configuration.servers.some(server => server.address === address);
    const supervised: SupervisedFiles = new SupervisedFiles({
      ...{ files: this.#files, node: nodeOptions, application, maxAgeMs: this.#maxAgeMs, changed, onReady },
      hasCopies: this.#maxAgeMs !== undefined,
      connect: database => node.connect(database),
      report: text => logger.warn({}, text),
      isMember,
      mustKeepNode: () => machine.mayAppHaveRun,
      findApplication: async () =>
        to && (await probeEndpoint(to)) ? `another process listens on ${addressText(to)}` : undefined,
    });
    this.#running = { supervised, machine, store };
    changed();
    void this.#service?.run({
      ...{ ...store, node: nodeOptions, isMember },
      report: text => logger.warn({}, text),
      seekLease: () => machine.seekLease(),
      changed: concerns => machine.reportConcerns('replicated files', concerns),
    });
    return supervised.run();
  }

  /** Runs before each start of the application. */
  async prepare(start: StartingInstance): Promise<InstanceMonitor> {
    const { supervised, machine, store } = this.#running!;
    await supervised.beforeStart();
    if (this.#service === undefined) await invalidateFileImport(store, start.epoch, start.signal);
    const session = await this.#service?.beginSession(start.epoch!, start.signal);
    // Ignore refresh errors, because `publisher` reports them at its next check.
    await waitAtMost(this.#clock, COPY_REFRESH_TIMEOUT_MS, Promise.resolve(supervised.publisher?.refresh())).catch(
      () => {},
    );
    await supervised.createStubs();
    const check = new ReplicationCheck(this.#files, start.directory, this.#cwd, () => start.listPids());
    const reportMs = this.#clock.monotonicMs() + HOOK_LOAD_TIMEOUT_MS;
    return {
      env: { PATH: pathWithShim(start.directory, process.env) ?? process.env['PATH'] },
      onStart: () => {
        machine.reportConcerns('instance', []);
        supervised.onStarted();
      },
      mayServe: peer => {
        session?.throwIfDiverged();
        const mayServe = peer === undefined ? check.hasHook || !machine.servesHealth : check.mayServe(peer);
        if (check.hasHook || this.#clock.monotonicMs() > reportMs) machine.reportConcerns('instance', check.concerns);
        const { usesListedPaths } = check;
        if (mayServe && usesListedPaths !== undefined) this.setup.setVerified(usesListedPaths);
        return mayServe;
      },
      onEnded: async () => {
        machine.reportConcerns('instance', check.concernsAfterExit);
        await waitAtMost(
          this.#clock,
          RECORD_SUSPENSION_TIMEOUT_MS,
          Promise.all([supervised.onEnded(), session?.scan(true)]),
        ).catch(() => {});
      },
    };
  }

  /** Refreshes the database copies after the application has stopped, so that they are current for a backup. Never rejects. */
  async refreshAtExit(limitMs: number, logger: Logger): Promise<void> {
    const done = this.#running?.supervised.publisher?.refreshAtExit().then(() => '', messageOf) ?? Promise.resolve('');
    const reason = (await waitAtMost(this.#clock, limitMs, done)) ?? 'copying takes longer than --stop-timeout-seconds';
    if (reason !== '') logger.warn({ reason }, 'the database files on this machine may be missing the latest commits');
  }

  async close(): Promise<void> {
    this.#service?.close();
    await this.#running?.supervised.close();
  }
}
