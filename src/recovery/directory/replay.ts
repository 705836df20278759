/** Loads the databases of a data directory without starting a node. Applies all log entries, including uncommitted ones. */

import { defaultEngineOptions, Engine } from '../../core/engine/index.ts';
import { silentLogger, type Host, type TemporaryFile } from '../../base/host/index.ts';
import { DecodeError } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { LogContent } from '../../core/log/index.ts';
import { PageFile } from '../../core/pages/index.ts';
import type { RaftEntry } from '../../core/raft/index.ts';
import type { SqliteEnvironment } from '../../core/sqlite/index.ts';

const READ_BYTES = 1024 * 1024;
const CACHE_BYTES = 16 * 1024 * 1024;

/**
 * Returns an engine with the databases as of the last entry. The caller must close it. `onProgress` receives the
 * applied and total byte counts. Large databases go to the empty file `scratch`, or stay in memory without one. Rejects
 * with DqliteError DAMAGED, or with `FileError`.
 */
export async function replay(
  host: Host,
  log: LogContent,
  onProgress: (done: number, total: number) => void = () => {},
  scratch?: TemporaryFile,
): Promise<Engine> {
  const engine = await Engine.create(defaultEngineOptions, host.clock, sqliteEnvironmentOf(host), silentLogger);
  try {
    if (scratch !== undefined) engine.usePageFile(pageFileOn(scratch), () => Promise.resolve());
    let applied = log.snapshot?.index ?? 0;
    if (log.snapshot !== undefined) await log.readSnapshot(engine.createRestorer());
    const total = log.bytesAfter(applied);
    let done = 0;
    while (applied < log.lastIndex) {
      for (const entry of await log.readEntries(applied + 1, log.lastIndex, READ_BYTES)) {
        done += entry.data.length;
        applyEntry(engine, ++applied, entry);
      }
      onProgress(done, total);
    }
    // Discard any large transaction whose last part is missing, by entering term 0, which no entry has.
    engine.splitTransactions.enterTerm(0);
    return engine;
  } catch (error) {
    engine.close();
    throw error;
  }
}

/** Returns the clock, random source and byte comparison for SQLite, taken from a host. */
export function sqliteEnvironmentOf({ clock, random, sameBytes }: Host): SqliteEnvironment {
  return {
    wallMs: () => clock.wallMs(),
    monotonicMs: () => clock.monotonicMs(),
    fillRandom: bytes => random.fill(bytes),
    sameBytes,
  };
}

function applyEntry(engine: Engine, index: number, { term, type, data }: RaftEntry): void {
  engine.splitTransactions.enterTerm(term);
  try {
    if (type === 'command') engine.apply(index, data);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    throw new DqliteError('DAMAGED', `entry ${index} cannot be applied: ${error.message}`, {
      cause: error,
      hint: 'a newer version of dqlite may have written it',
    });
  }
}

/** Returns a page file backed by `scratch`. It has no real file descriptor, so only this thread can use it. */
function pageFileOn(scratch: TemporaryFile): PageFile {
  const file = {
    handle: { descriptor: -1, path: '' },
    read: scratch.read.bind(scratch),
    write: scratch.write.bind(scratch),
    truncate: scratch.truncate.bind(scratch),
    freeBytes: () => Infinity,
  };
  return PageFile.open(file, 0, CACHE_BYTES);
}
