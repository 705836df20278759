/**
 * Writes the committed entries of a cluster to its archive, within a second, and a whole state when the log since the
 * last one outweighs it. The leader writes. Any other node writes what is still missing after a minute: so the archive
 * goes on while a C node leads, or a leader that does not reach the place.
 *
 * Two writers do no harm. Only committed entries are written, which are the same on all nodes, and no object is
 * overwritten. So there is no lease, and nothing to clean up after a crash.
 *
 * The entries are read from the log on disk. If the place cannot be reached, they wait there, for as long as the log
 * keeps them. Writes never wait for the archive.
 */

import type { ArchiveProof } from '../client/index.ts';
import type { ArchiveReport } from '../cluster/index.ts';
import type { Clock, Logger, Objects, Random, Threads, Timer } from '../host/types.ts';
import { assert } from '../lib/assert.ts';
import { DqliteError, messageOf } from '../lib/errors.ts';
import type { Log, Snapshot } from '../log/index.ts';
import type { Index, ServerId, Term } from '../raft/index.ts';
import { endOfRun, namesBelow, readCatalog, type Catalog } from './catalog.ts';
import { ensureKey } from './keys.ts';
import { encodePiece } from './log-piece.ts';
import { formatPiece, logFolder, partName, stateFolder, type PieceName, type StateName } from './names.ts';
import { Packer } from './packer.ts';
import { Proofs, type ProvingNode } from './proofs.ts';
import { Retention } from './retention.ts';
import { Stamps } from './stamps.ts';

/** How often the leader looks for new entries. A piece is written at most this often, so there are few objects. */
const INTERVAL_MS = 700;
/** After this time a node that does not lead writes what is missing. */
const OVERDUE_MS = 60_000;
/** Entry data in one piece. */
const PIECE_BYTES = 4 * 1024 * 1024;
/** A state is written in parts of this size, so that no node holds more of it in memory. */
const PART_BYTES = 16 * 1024 * 1024;
/** A state is due when the log since the last one has as many bytes as the databases, but at least this many. */
const STATE_BYTES_MIN = 64 * 1024 * 1024;
/** A state is due after a day with changes, whatever their size. Only before a whole state old entries can be removed. */
const STATE_MS = 86_400_000;
/** After a failure, the pause before the next attempt doubles up to this time. */
const MAX_PAUSE_MS = 60_000;
/** How long a node that is being stopped goes on to write. */
const LAST_WRITES_MS = 3000;
/** Qualities of brotli: the usual one, and the one of an archive that falls behind. */
const QUALITY = 3;
const QUICK_QUALITY = 1;
/** The archive falls behind when this many bytes wait. */
const BEHIND_BYTES = 4 * PIECE_BYTES;

/** Entries that wait for the archive stay in the log up to this size. Beyond it, the log drops them as usual. */
const QUEUE_BYTES = 1024 ** 3;

/** The node as its archiver sees it. */
export interface ArchivedNode extends ProvingNode {
  readonly id: ServerId;
  /** Whether this node leads, and has applied everything that was committed before. */
  readonly isLeading: boolean;
  /** The last entry that is committed and applied here. */
  readonly appliedIndex: Index;
  readonly databaseBytes: number;
  readonly log: Pick<Log, 'firstIndex' | 'lastIndex' | 'snapshot' | 'readEntries' | 'openSnapshot' | 'bytesAfter'>;
  /** The term of an entry, if the node still knows it. */
  termAt(index: Index): Term | undefined;
  /** Asks for a snapshot of this entry or a later one. */
  wantSnapshot(index: Index): void;
}

export interface ArchiverOptions {
  readonly objects: Objects;
  readonly node: ArchivedNode;
  readonly clock: Clock;
  readonly random: Random;
  readonly threads: Threads;
  readonly logger: Logger;
  /** The secrets of the cluster that the archive's key is encrypted with. Without any, the archive is not encrypted. */
  readonly secrets: () => readonly Uint8Array[];
  /** Days for which all moments stay. */
  readonly days: number;
}

export class Archiver {
  readonly #options: ArchiverOptions;
  readonly #packer: Packer;
  readonly #stamps: Stamps;
  readonly #retention: Retention;
  readonly #proofs: Proofs;
  /** The end of the archived log that follows the last whole state. Undefined: this node must look. */
  #end: Index | undefined = undefined;
  #endTerm: Term = 0;
  #key: Uint8Array | undefined = undefined;
  #state: StateName | undefined = undefined;
  #stateWritten: Promise<void> | undefined = undefined;
  /** Entries are missing between the last state and the end of the archived log, or the archive is new. */
  #needsState = false;
  /** An object up to this entry cannot be read: the next state must have the entry. */
  #damagedUpTo: Index = 0;
  #gap: ArchiveReport['gap'] = undefined;
  #problem: string | undefined = undefined;
  #wasLeading = false;
  #nextLookMs = 0;
  #pauseMs = 0;
  #timer: Timer | undefined = undefined;
  #isStopped = false;
  #running: Promise<void> = Promise.resolve();

  constructor(options: ArchiverOptions) {
    this.#options = options;
    this.#packer = new Packer(options.threads);
    this.#stamps = new Stamps(options.node.log.lastIndex);
    this.#retention = new Retention(options);
    this.#proofs = new Proofs(options, this.#packer, index => {
      this.#needsState = true;
      this.#damagedUpTo = index;
      this.#nextLookMs = 0;
    });
  }

  start(): void {
    this.#schedule(INTERVAL_MS);
    this.#proofs.start();
  }

  /** The first entry that the log must keep for the archive. */
  get neededFrom(): Index | undefined {
    const end = this.#end ?? 0;
    return this.#options.node.log.bytesAfter(end) > QUEUE_BYTES ? undefined : end + 1;
  }

  /** Compares the archive with the databases now. Rejects with DqliteError if it cannot be read. */
  async prove(): Promise<ArchiveProof> {
    if (this.#problem !== undefined) {
      throw new DqliteError('IO', `the archive cannot be written, so it lacks the newest entries: ${this.#problem}`);
    }
    return this.#proofs.prove();
  }

  /** Must be called when entries were applied. */
  applied(index: Index): void {
    this.#stamps.note(index, this.#options.clock.wallMs());
  }

  get report(): ArchiveReport {
    const { objects, node, clock } = this.#options;
    const isBehind = this.#end !== undefined && this.#end < node.appliedIndex;
    const [oldest] = isBehind ? this.#stamps.between(this.#end! + 1, node.appliedIndex) : [];
    return {
      place: objects.name,
      entry: this.#end,
      lagMs: oldest === undefined ? 0 : Math.max(0, clock.wallMs() - oldest.ms),
      problem: this.#problem,
      gap: this.#gap,
      proof: this.#proofs.last,
    };
  }

  /** Writes what is missing, if this node leads, and ends. Never rejects. */
  async stop(): Promise<void> {
    const { clock, node } = this.#options;
    const wasLeading = this.#wasLeading || node.isLeading;
    this.#timer?.cancel();
    await this.#running;
    this.#isStopped = true;
    if (wasLeading && this.#end !== undefined && this.#problem === undefined) {
      const limit = new Promise<void>(resolve => clock.setTimer(LAST_WRITES_MS, resolve, true));
      await Promise.race([this.#writeLog().catch(() => {}), limit]);
    }
    await this.#proofs.stop();
    this.#packer.close();
    await this.#stateWritten?.catch(() => {});
  }

  #schedule(delayMs: number): void {
    this.#timer = this.#options.clock.setTimer(delayMs, () => {
      this.#running = this.#round();
    });
  }

  async #round(): Promise<void> {
    const { logger, objects, clock } = this.#options;
    const startMs = clock.monotonicMs();
    try {
      await this.#work();
      if (this.#problem !== undefined) logger.info({ place: objects.name }, 'the archive can be written again');
      this.#problem = undefined;
      this.#pauseMs = 0;
    } catch (error) {
      this.#failed(error);
    }
    const tookMs = clock.monotonicMs() - startMs;
    if (!this.#isStopped) this.#schedule(Math.max(0, INTERVAL_MS - tookMs) + this.#pauseMs);
  }

  #failed(error: unknown): void {
    if (this.#isStopped) return;
    const { logger, objects } = this.#options;
    const problem = messageOf(error);
    const hint = error instanceof DqliteError ? error.hint : undefined;
    if (problem !== this.#problem) {
      logger.error({ place: objects.name, error: problem, hint }, 'the archive cannot be written: it is tried again');
    }
    this.#problem = problem;
    this.#pauseMs = Math.min(MAX_PAUSE_MS, 2 * this.#pauseMs + INTERVAL_MS);
  }

  async #work(): Promise<void> {
    const { node, clock } = this.#options;
    const { clusterId, isLeading } = node;
    if (clusterId === undefined) return;
    const nowMs = clock.monotonicMs();
    // Another leader may have written meanwhile.
    const isNewLeader = isLeading && !this.#wasLeading;
    this.#wasLeading = isLeading;
    if (!isLeading && nowMs < this.#nextLookMs) return;
    if (isNewLeader || !isLeading || this.#end === undefined) await this.#look(clusterId);
    this.#nextLookMs = nowMs + OVERDUE_MS / 2;
    const dueIndex = isLeading ? node.appliedIndex : this.#stamps.lastBy(clock.wallMs() - OVERDUE_MS);
    const isDue = dueIndex > this.#end!;
    if (isDue) await this.#writeLog();
    if (isDue || isLeading || this.#needsState) this.#considerState();
    if (isLeading) await this.#retention.clean(clusterId);
  }

  /** Finds out where the archived log ends. */
  async #look(clusterId: string): Promise<void> {
    const { objects, node, random, secrets } = this.#options;
    this.#key = await ensureKey(objects, clusterId, secrets(), random);
    const catalog = await readCatalog(objects, clusterId);
    this.#state = this.#newestState(catalog);
    const base = this.#state?.index ?? 0;
    const end = endOfRun(catalog.pieces, base, ({ last, term }) => this.#isOwnHistory(last, term));
    const piece = catalog.pieces.find(({ last, term }) => last === end && this.#isOwnHistory(last, term));
    this.#end = end;
    this.#endTerm = end === base ? (this.#state?.term ?? 0) : piece!.term;
    this.#stamps.forget(Math.min(end, node.appliedIndex));
  }

  #newestState({ states }: Catalog): StateName | undefined {
    return states.findLast(({ index, term }) => this.#isOwnHistory(index, term));
  }

  /** After `recover`, or from a copy of a directory that went on by itself, the archive can have another history. */
  #isOwnHistory(index: Index, term: Term): boolean {
    const { node } = this.#options;
    return index <= node.appliedIndex && (node.termAt(index) ?? term) === term;
  }

  async #writeLog(): Promise<void> {
    const { node, logger } = this.#options;
    while (this.#end! < node.appliedIndex) {
      const { firstIndex } = node.log;
      if (this.#end! < firstIndex - 1) {
        if (this.#end! > 0) {
          this.#gap = { first: this.#end! + 1, last: firstIndex - 1 };
          logger.warn(this.#gap, 'the log has dropped entries before they were archived: a whole state follows');
        }
        this.#needsState = true;
        this.#end = firstIndex - 1;
        this.#endTerm = node.termAt(this.#end) ?? node.log.snapshot?.term ?? 0;
      }
      await this.#writePiece(this.#end! + 1, node.appliedIndex);
    }
  }

  async #writePiece(first: Index, lastApplied: Index): Promise<void> {
    const { objects, node, clock } = this.#options;
    const isLate = first < this.#stamps.first;
    const limit = isLate ? Math.min(lastApplied, this.#stamps.first - 1) : lastApplied;
    const all = await node.log.readEntries(first, limit, PIECE_BYTES);
    const seen = isLate
      ? [{ index: first, ms: Math.floor(clock.wallMs()) }]
      : this.#stamps.between(first, first + all.length - 1);
    // Times ascend within a piece. So a clock that was set back begins another one.
    const cut = seen.findIndex(({ ms }, position) => position > 0 && ms < seen[position - 1]!.ms);
    const moments = cut === -1 ? seen : seen.slice(0, cut);
    const entries = cut === -1 ? all : all.slice(0, seen[cut]!.index - first);
    const last = first + entries.length - 1;
    const name: PieceName = {
      ...{ first, last, previousTerm: this.#endTerm, term: entries[entries.length - 1]!.term, isLate },
      ...{ fromMs: moments[0]!.ms, toMs: moments[moments.length - 1]!.ms, node: node.id },
    };
    const content = encodePiece({ first, previousTerm: this.#endTerm, moments, entries });
    const quality = node.log.bytesAfter(last) > BEHIND_BYTES ? QUICK_QUALITY : QUALITY;
    const packed = await this.#packer.pack(content, quality, this.#key);
    await objects.write(logFolder(node.clusterId!) + formatPiece(name), packed);
    this.#end = last;
    this.#endTerm = name.term;
    this.#stamps.forget(last);
  }

  // --- States ---------------------------------------------------------------------------------------------------

  /** The node's own snapshot becomes the next state: so the archive needs no memory and no work of the engine for it. */
  #considerState(): void {
    if (this.#stateWritten !== undefined || this.#isStopped) return;
    const { node, clock, logger } = this.#options;
    const { snapshot } = node.log;
    const base = this.#state?.index ?? 0;
    const isLarge = node.log.bytesAfter(base) >= Math.max(STATE_BYTES_MIN, node.databaseBytes);
    const isOld = this.#state !== undefined && clock.wallMs() - this.#state.timeMs > STATE_MS;
    if (!this.#needsState && !isLarge && !isOld) return;
    if (snapshot === undefined || snapshot.index <= base || snapshot.index < this.#damagedUpTo)
      return node.wantSnapshot(node.appliedIndex);
    this.#stateWritten = this.#writeState(snapshot)
      .then(
        () => {
          this.#needsState = false;
        },
        (error: unknown) => {
          if (!this.#isStopped)
            logger.warn({ error: messageOf(error) }, 'a state could not be archived: it is tried again');
        },
      )
      .finally(() => {
        this.#stateWritten = undefined;
      });
  }

  async #writeState({ index, term, timestampMs }: Snapshot): Promise<void> {
    const { objects, node, logger } = this.#options;
    const state = { index, term, timeMs: timestampMs, node: node.id };
    const folder = stateFolder(node.clusterId!);
    // A process before this one may have begun with the same snapshot.
    const present = new Set(await namesBelow(objects, folder));
    const stream = await node.log.openSnapshot();
    let number = 0;
    try {
      assert(node.log.snapshot?.index === index, 'no snapshot was taken meanwhile');
      const write = async (part: Uint8Array, isLast: boolean): Promise<void> => {
        const name = partName(state, ++number, isLast);
        if (!present.has(name)) await objects.write(folder + name, await this.#packer.pack(part, QUALITY, this.#key));
      };
      let part = new Uint8Array(Math.min(PART_BYTES, stream.size));
      let used = 0;
      let left = stream.size;
      for await (const chunk of stream.chunks()) {
        for (let offset = 0; offset < chunk.length;) {
          const taken = chunk.subarray(offset, offset + part.length - used);
          part.set(taken, used);
          used += taken.length;
          offset += taken.length;
          left -= taken.length;
          if (used < part.length) continue;
          await write(part, left === 0);
          part = new Uint8Array(Math.min(PART_BYTES, left));
          used = 0;
        }
      }
    } finally {
      await stream.close();
    }
    this.#state = state;
    logger.info({ index, bytes: stream.size, parts: number }, 'a whole state is archived');
  }
}
