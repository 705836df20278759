/**
 * Intercepts `node:fs` for `--replicate-files`. Each call changes the local file as usual, and then waits until the
 * supervisor has committed the result (design rules, "Replicated files").
 */

import fs from 'node:fs';
import path from 'node:path';
import { FileGlobs } from '../files/globs.ts';
import type { HookReply, ServiceSettings } from '../files/service.ts';
import type { PlannedWrite } from '../files/size-limit.ts';
import type { ReadKind } from '../files/staleness.ts';
import type { FileChange } from '../files/uploader.ts';
import { canonicalPath } from '../../recovery/source/canonical-path.ts';
import { SupervisorLink } from './commit-link.ts';
import { pathOf, throwIfError, hasTruncateFlag, type CallStyle, type FileFunction } from './file-guard.ts';
import type { DatabaseFileManager } from './file-manager.ts';
import { print } from './print.ts';

/** How a path argument is resolved. `target` follows a final symbolic link and may be a descriptor. `link` does not follow it. */
type PathArgument = 'target' | 'link' | undefined;

/** For each `node:fs` function: its kind of change, and how to resolve each path argument that it changes. */
const CHANGES_BY_FUNCTION: Readonly<Record<string, readonly [FileChange['kind'], ...PathArgument[]]>> = {
  writeFile: ['content', 'target'],
  appendFile: ['content', 'target'],
  copyFile: ['content', undefined, 'target'],
  cp: ['tree', undefined, 'target'],
  rename: ['tree', 'link', 'link'],
  rm: ['tree', 'link'],
  rmdir: ['tree', 'link'],
  link: ['entry', undefined, 'link'],
  symlink: ['entry', undefined, 'link'],
  unlink: ['entry', 'link'],
  lutimes: ['entry', 'link'],
  ...Object.fromEntries(
    ['truncate', 'ftruncate', 'chmod', 'fchmod', 'utimes', 'futimes', 'fsync', 'fdatasync'].map(name => [
      name,
      ['entry', 'target'],
    ]),
  ),
};
const READ_FUNCTIONS: readonly (readonly [ReadKind, ...string[]])[] = [
  ['presence', 'access', 'stat', 'lstat'],
  ['content', 'open', 'readFile', 'copyFile'],
  ['names', 'readdir', 'opendir'],
  ['tree', 'cp'],
];
const WRITE_FUNCTIONS = ['write', 'writev'];
const HANDLE_METHODS = ['writeFile', 'appendFile', 'truncate', 'chmod', 'utimes', 'sync', 'datasync'];

interface CommitPlan {
  /** The change to commit after the call. It is committed even if the call fails, because the call may have partly succeeded. */
  readonly change?: FileChange | undefined;
  /** The id of the message that has announced the change. */
  readonly begun?: number | undefined;
  /** Called with the result of a successful call. Returns false if there is nothing to commit yet. */
  onSuccess?(result: unknown, isSync: boolean): boolean;
}

interface OpenFileState {
  readonly file: string;
  readonly begun: number | undefined;
  /** Whether the descriptor was opened by a synchronous call. */
  readonly isSync?: boolean;
  readonly isDurable?: boolean;
  /** Whether the descriptor's write stream has committed everything, and is about to close the descriptor. */
  readonly isFinished?: boolean;
}

interface FinishingStream {
  readonly fd: number;
  readonly autoClose: boolean;
}

const { O_WRONLY, O_RDWR, O_CREAT, O_TRUNC, O_APPEND, O_SYNC, O_DSYNC } = fs.constants;

const hasWriteFlags = (flags: unknown): boolean =>
  typeof flags === 'number'
    ? (flags & (O_WRONLY | O_RDWR | O_CREAT | O_TRUNC)) !== 0
    : typeof flags === 'string' && /[wa+]/.test(flags);

/** Whether each write must be durable. On macOS, O_SYNC does not include O_DSYNC. */
const hasSyncFlags = (flags: unknown): boolean =>
  typeof flags === 'number' ? (flags & (O_SYNC | O_DSYNC)) !== 0 : typeof flags === 'string' && flags.includes('s');

function descriptorOf(value: unknown): number | undefined {
  const descriptor = typeof value === 'object' && value !== null && 'fd' in value ? value.fd : value;
  return typeof descriptor === 'number' ? descriptor : undefined;
}

/** Returns undefined for data whose size is unknown, such as a stream. `options` are those of `writeFile`. */
function plannedContent(
  target: string,
  data: unknown,
  options: unknown,
  defaultFlag: string,
): PlannedWrite | undefined {
  if (typeof data !== 'string' && !ArrayBuffer.isView(data)) return undefined;
  const { encoding, flag } = (typeof options === 'string' ? { encoding: options } : (options ?? {})) as {
    encoding?: BufferEncoding;
    flag?: unknown;
  };
  const bytes = typeof data === 'string' ? Buffer.byteLength(data, encoding) : data.byteLength;
  const flags = flag || defaultFlag;
  const isAppended =
    typeof flags === 'number' ? (flags & O_APPEND) !== 0 : typeof flags === 'string' && flags.includes('a');
  return { target, bytes, isAppended: isAppended && !hasTruncateFlag(flags) };
}

function fsErrorFromReply(
  { error }: HookReply,
  name: string,
  { paths }: FileChange,
  verb = 'replicate',
): Error | undefined {
  const message = `${error?.code}: ${name} cannot ${verb} ${paths.join(' and ')}: ${error?.message}`;
  return error && Object.assign(new Error(message), { code: error.code, syscall: name, path: paths[0] });
}

class FileCommitter {
  readonly #manager: DatabaseFileManager;
  readonly #settings: ServiceSettings;
  readonly #globs: FileGlobs;
  /** The descriptors that are open for writing. Any of them may be renamed to a replicated path. */
  readonly #descriptors = new Map<number, OpenFileState>();
  readonly #patchedPrototypes = new WeakSet<object>();
  readonly #isTool = process.env['DQLITE_INSTANCE'] === undefined;
  #link: SupervisorLink | undefined = undefined;
  /** Set during a `node:fs` call. These functions call each other, and only the outermost call commits. */
  #isInsideFsCall = false;

  constructor(manager: DatabaseFileManager, settings: ServiceSettings) {
    this.#manager = manager;
    this.#settings = settings;
    this.#globs = new FileGlobs(settings, manager.files);
  }

  install(): void {
    const patch = (name: string, plan: (values: unknown[]) => CommitPlan | undefined, isRead = false): void => {
      this.#patch(fs, name, 'callback', plan, isRead);
      this.#patch(fs, `${name}Sync`, 'sync', plan, isRead);
      this.#patch(fs.promises, name, 'promise', plan, isRead);
    };
    for (const [name, [kind, ...types]] of Object.entries(CHANGES_BY_FUNCTION))
      patch(name, values => {
        const files = types.map((type, i) => type && this.#resolvePath(values[i], type));
        return this.#planChange(name, kind, files, () => this.#plannedWrite(name, files.at(-1), values));
      });
    patch('mkdir', ([value]) => this.#planMkdir(this.#resolvePath(value, 'link')));
    patch('open', ([file, flags]) => this.#planOpen(file, flags));
    patch('mkstemp', () => ({ onSuccess: (result, isSync) => this.#trackTemporary(result, isSync) }));
    for (const name of WRITE_FUNCTIONS) patch(name, ([descriptor]) => this.#planWrite(descriptor));
    patch('close', ([descriptor]) => this.#planClose(descriptor));
    // Check reads only outside the application. Its own files are always current, but a tool under `exec` may run on a standby.
    if (this.#isTool) {
      for (const [kind, ...names] of READ_FUNCTIONS)
        for (const name of names) patch(name, values => this.#checkRead(name, kind, values), true);
      this.#patch(fs, 'existsSync', 'sync', values => this.#checkRead('exists', 'presence', values), true);
      this.#patch(fs, 'openAsBlob', 'promise', values => this.#checkRead('openAsBlob', 'content', values), true);
    }
    // Commit before the "finish" event, which applications treat as the end of a write although the file is still open.
    const stream = Object.assign(fs.WriteStream.prototype, {
      _final: fs.WriteStream.prototype._final ?? ((done: () => void): void => done()),
    });
    this.#patch(stream, '_final', 'callback', (_, self) => this.#planFinish(self as FinishingStream));
    // At exit, commit files that synchronous code left open. Skip the others, whose writes may be incomplete.
    process.once('exit', () => {
      for (const [descriptor, { isSync }] of this.#descriptors) {
        const { change, begun } = (isSync === true && this.#planClose(descriptor)) || {};
        if (change !== undefined) this.#supervisorLink.call({ ...change, step: 'commit', begun });
      }
    });
  }

  get #supervisorLink(): SupervisorLink {
    return (this.#link ??= this.#manager.unguarded(() => new SupervisorLink(this.#settings)));
  }

  /** Returns the canonical path for a path or descriptor argument, or undefined if the argument is invalid. */
  #resolvePath(value: unknown, type: PathArgument = 'target'): string | undefined {
    const descriptor = descriptorOf(value);
    try {
      if (descriptor !== undefined) return this.#pathOfDescriptor(descriptor);
      const given = pathOf(value);
      if (!given || given.includes('\0')) return undefined;
      // Do not use `path.resolve`: it removes ".." before following symbolic links, whereas the OS does so afterwards.
      const written = path.isAbsolute(given) ? given : `${process.cwd()}/${given}`;
      // Replace lone surrogates as Node.js does when it passes the path to the OS.
      const file = Buffer.from(written).toString();
      return type === 'target'
        ? canonicalPath(file)
        : path.join(canonicalPath(path.dirname(file)), path.basename(file));
    } catch {
      return undefined;
    }
  }

  #pathOfDescriptor(descriptor: number): string | undefined {
    const { file, isFinished } = this.#descriptors.get(descriptor) ?? {};
    if (isFinished === true) return undefined;
    if (process.platform !== 'linux') return file;
    return fs.readlinkSync(`/proc/self/fd/${descriptor}`).replace(/ \(deleted\)$/, '');
  }

  #replicatedChange(kind: FileChange['kind'], files: readonly (string | undefined)[]): FileChange | undefined {
    const paths = files.filter((file): file is string => file !== undefined && this.#globs.isAffectedBy(file));
    return paths.length === 0 ? undefined : { kind, paths };
  }

  /** Throws if the call would read a stale file. Also prints the error, because tools often treat any error as a missing file. */
  #checkRead(name: string, kind: ReadKind, [value, options]: unknown[]): undefined {
    if (descriptorOf(value) !== undefined || (name === 'open' && hasWriteFlags(options))) return;
    const read = this.#replicatedChange('entry', [this.#resolvePath(value)]);
    const step = (options as fs.OpenDirOptions | undefined)?.recursive === true ? 'tree' : kind;
    const error = read && fsErrorFromReply(this.#supervisorLink.call({ ...read, step }), name, read, 'read');
    if (error === undefined) return;
    print(`dqlite-node: ${error.message}`);
    throw error;
  }

  /** Announces a change to the supervisor and returns the message id. Throws if the call must not change the files. */
  #announceChange(name: string, change: FileChange, write: PlannedWrite | undefined): number {
    const reply = this.#supervisorLink.call({ ...change, step: 'begin', isTool: this.#isTool, write });
    if (reply.error !== undefined) throw fsErrorFromReply(reply, name, change)!;
    return reply.id;
  }

  #planChange(
    name: string,
    kind: FileChange['kind'],
    files: readonly (string | undefined)[],
    write?: () => PlannedWrite | undefined,
  ): CommitPlan | undefined {
    const change = this.#replicatedChange(kind, files);
    return change && { change, begun: this.#announceChange(name, change, write?.()) };
  }

  /**
   * Describes what a call would put at `target`, if that is known. A write to a descriptor must not be rejected in advance:
   * closing the descriptor would then commit the truncated file.
   */
  #plannedWrite(
    name: string,
    target: string | undefined,
    [first, second, options]: unknown[],
  ): PlannedWrite | undefined {
    if (target === undefined || descriptorOf(first) !== undefined) return undefined;
    switch (name) {
      case 'writeFile':
      case 'appendFile':
        return plannedContent(target, second, options, name === 'appendFile' ? 'a' : 'w');
      case 'truncate':
        return typeof second === 'number' ? { target, bytes: second, isAppended: false } : undefined;
      case 'copyFile':
      case 'cp':
      case 'link':
      case 'rename': {
        const source = this.#resolvePath(first, name === 'copyFile' ? 'target' : 'link');
        // A filter may skip the large files.
        return source === undefined || (options as fs.CopyOptions | undefined)?.filter ? undefined : { target, source };
      }
      default:
        return undefined;
    }
  }

  /** Commits nothing for an existing directory, because tools call `mkdir` just in case, even on a standby. */
  #planMkdir(directory: string | undefined): CommitPlan | undefined {
    return fs.existsSync(directory ?? '') ? undefined : this.#planChange('mkdir', 'entry', [directory]);
  }

  #planOpen(value: unknown, flags: unknown): CommitPlan | undefined {
    const file = hasWriteFlags(flags) ? this.#resolvePath(value) : undefined;
    const plan = this.#planChange('open', hasTruncateFlag(flags) ? 'stream' : 'open', [file]);
    return {
      ...plan,
      onSuccess: (opened, isSync) =>
        this.#trackOpen(
          opened,
          file === undefined ? file : { file, begun: plan?.begun, isSync, isDurable: hasSyncFlags(flags) },
        ),
    };
  }

  #trackTemporary(result: unknown, isSync: boolean): boolean {
    const { path: file, fd, handle } = result as { path: unknown; fd?: number; handle?: object };
    return this.#trackOpen(handle ?? fd, { file: this.#resolvePath(file)!, begun: undefined, isSync });
  }

  /** Tracks a newly opened descriptor or FileHandle. `state` is undefined if the file is open only for reading. */
  #trackOpen(opened: unknown, state: OpenFileState | undefined): boolean {
    const descriptor = descriptorOf(opened)!;
    if (state === undefined) this.#descriptors.delete(descriptor);
    else this.#descriptors.set(descriptor, state);
    if (typeof opened !== 'object' || opened === null) return false;
    // Patch through the instance: each FileHandle has its own `close`, and Node.js does not export the class.
    if (state !== undefined) this.#patch(opened, 'close', 'promise', () => this.#planClose(opened));
    const prototype = Object.getPrototypeOf(opened) as object;
    if (this.#patchedPrototypes.has(prototype)) return false;
    this.#patchedPrototypes.add(prototype);
    for (const name of WRITE_FUNCTIONS) this.#patch(prototype, name, 'promise', (_, self) => this.#planWrite(self));
    for (const name of HANDLE_METHODS)
      this.#patch(prototype, name, 'promise', (_, self) => this.#planChange(name, 'entry', [this.#resolvePath(self)]));
    return false;
  }

  #planWrite(value: unknown): CommitPlan | undefined {
    const descriptor = descriptorOf(value) ?? -1;
    if (this.#descriptors.get(descriptor)?.isDurable !== true) return undefined;
    return this.#planChange('write', 'entry', [this.#resolvePath(descriptor)]);
  }

  /** Commits a write stream at "finish", but not again at close, because the application may have overwritten the file by then. */
  #planFinish({ fd, autoClose }: FinishingStream): CommitPlan | undefined {
    const file = this.#descriptors.get(fd)?.file;
    if (file === undefined || !autoClose) return this.#planChange('end', 'entry', [this.#resolvePath(fd)]);
    const plan = this.#planClose(fd);
    this.#descriptors.set(fd, { file, begun: undefined, isFinished: true });
    return plan;
  }

  #planClose(value: unknown): CommitPlan | undefined {
    const descriptor = descriptorOf(value) ?? -1;
    const { file, begun } = this.#descriptors.get(descriptor) ?? {};
    if (file === undefined) return undefined;
    const change = this.#replicatedChange('entry', [this.#resolvePath(descriptor)]);
    this.#descriptors.delete(descriptor);
    return { change: change ?? (begun === undefined ? undefined : { kind: 'entry', paths: [file] }), begun };
  }

  /** Wraps a `node:fs` function so that it commits its change. A failed commit is reported like the function's own errors. */
  #patch(
    api: object,
    key: string,
    style: CallStyle,
    planOf: (values: unknown[], self: unknown) => CommitPlan | undefined,
    isRead = false,
  ): void {
    const original: unknown = Reflect.get(api, key);
    if (typeof original !== 'function') return;
    const name = key.replace(/Sync$/, '');
    const apply = (target: FileFunction, self: unknown, values: unknown[]): unknown => {
      if (this.#isInsideFsCall || (isRead && this.#manager.isUnguarded)) return Reflect.apply(target, self, values);
      let plan: CommitPlan | undefined;
      try {
        plan = this.#manager.unguarded(() => planOf(values, self));
      } catch (error) {
        const callback = values.at(-1);
        if (style === 'promise') return Promise.reject(error);
        if (style === 'sync' || typeof callback !== 'function') throw error;
        return process.nextTick(callback, error);
      }
      if (plan === undefined) return Reflect.apply(target, self, values);
      const call = (given: unknown[]): unknown => {
        // Keep intercepting during a `cp` with a filter, which is application code and may write files.
        this.#isInsideFsCall =
          plan.change !== undefined && (name !== 'cp' || !(given[2] as fs.CopyOptions | undefined)?.filter);
        try {
          return Reflect.apply(target, self, given);
        } catch (error) {
          if (plan.change !== undefined)
            this.#supervisorLink.call({ ...plan.change, step: 'commit', begun: plan.begun });
          throw error;
        } finally {
          this.#isInsideFsCall = false;
        }
      };
      if (style === 'sync') return this.#completeSync(name, plan, call(values));
      if (style === 'promise') return this.#completePromise(name, plan, call(values) as Promise<unknown>);
      return call(this.#wrapCallback(name, plan, values));
    };
    Reflect.set(api, key, new Proxy(original as FileFunction, { apply }));
  }

  #completeSync(name: string, plan: CommitPlan, result: unknown): unknown {
    const { change, begun } = plan;
    if (plan.onSuccess?.(result, true) === false || change === undefined) return result;
    const error = fsErrorFromReply(this.#supervisorLink.call({ ...change, step: 'commit', begun }), name, change);
    if (error !== undefined) throw error;
    return result;
  }

  /** Commits the plan's change, if any. Resolves with the error if the commit fails. */
  async #commit(name: string, { change, begun }: CommitPlan): Promise<Error | undefined> {
    return (
      change && fsErrorFromReply(await this.#supervisorLink.send({ ...change, step: 'commit', begun }), name, change)
    );
  }

  async #completePromise(name: string, plan: CommitPlan, call: Promise<unknown>): Promise<unknown> {
    const result = await call.catch(async (error: unknown) => {
      await this.#commit(name, plan);
      throw error;
    });
    const error = plan.onSuccess?.(result, false) === false ? undefined : await this.#commit(name, plan);
    if (error !== undefined) throw error;
    return result;
  }

  #wrapCallback(name: string, plan: CommitPlan, values: unknown[]): unknown[] {
    // Only `close` may be called without a callback.
    const given = name === 'close' && values[1] === undefined ? [values[0], throwIfError] : values;
    const position = given.findLastIndex(value => typeof value === 'function');
    if (position === -1) return given;
    const callback = given[position] as FileFunction;
    return given.with(position, (...results: unknown[]): void => {
      const [failure, result] = results;
      if ((!failure && plan.onSuccess?.(result, false) === false) || plan.change === undefined)
        return void callback(...results);
      // Call the callback on the next tick, so that an exception in it is uncaught rather than an unhandled rejection.
      void this.#commit(name, plan).then(error =>
        process.nextTick(callback, ...(error && !failure ? [error] : results)),
      );
    });
  }
}

/** Patches `node:fs` to commit changes to replicated files. `settings` is the value of DQLITE_REPLICATE_SERVICE. */
export function installFileCommitter(manager: DatabaseFileManager, settings: string): void {
  new FileCommitter(manager, JSON.parse(settings) as ServiceSettings).install();
}
