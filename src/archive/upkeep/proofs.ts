/**
 * Verifies once a day that the databases can be restored (`trial.ts`). To keep this load off the leader, it runs on
 * followers, unless the leader is the only voter.
 */

import type { ArchiveProof } from '../../client/index.ts';
import type { Timer } from '../../host/types.ts';
import { DqliteError, messageOf } from '../../lib/errors.ts';
import type { Index } from '../../raft/index.ts';
import { BACKGROUND_REQUESTS, type ArchiverOptions } from '../archived-node.ts';
import { decryptionKeys } from '../keys.ts';
import { Packer } from '../packer.ts';
import { ArchiveReader, isDamage } from '../read/reader.ts';
import { tryRestore, type Trial } from './trial.ts';

const INTERVAL_MS = 86_400_000;
/** The first proof of a process comes soon, because it does not know of those before. */
const FIRST_MS = 600_000;
/** After a failure, and while this node leads. */
const RETRY_MS = 3_600_000;

export interface ProofLinks {
  /** Whether the archive's current timeline is known to be this node's history. */
  readonly isOnTimeline: () => boolean;
  /** Called while the archive does not have the entry that is being verified. */
  readonly onMissing: () => void;
  /** Called with the index that cannot be restored because an object is damaged or missing. */
  readonly onUnreadable: (index: Index) => void;
}

export class Proofs {
  readonly #options: ArchiverOptions;
  readonly #links: ProofLinks;
  #packer: Packer | undefined = undefined;
  #timer: Timer | undefined = undefined;
  #running: Promise<ArchiveProof> | undefined = undefined;
  #isStopped = false;
  last: ArchiveProof | undefined = undefined;

  constructor(options: ArchiverOptions, links: ProofLinks) {
    this.#options = options;
    this.#links = links;
  }

  start(): void {
    this.#schedule(FIRST_MS);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#timer?.cancel();
    this.#packer?.close();
    await this.#running?.catch(() => {});
  }

  /** Rejects with DqliteError if the archive cannot be read now. A damaged one is a defect of the proof. */
  prove(): Promise<ArchiveProof> {
    this.#running ??= this.#prove().finally(() => {
      this.#running = undefined;
    });
    return this.#running;
  }

  #schedule(delayMs: number): void {
    this.#timer = this.#options.clock.setTimer(delayMs, () => {
      if (this.#options.node.isBusy) return this.#schedule(RETRY_MS);
      this.prove().then(
        () => this.#again(INTERVAL_MS),
        (error: unknown) => {
          if (!this.#isStopped) {
            this.#options.logger.warn({ error: messageOf(error) }, 'archive verification could not run: retrying');
          }
          this.#again(RETRY_MS);
        },
      );
    });
  }

  #again(delayMs: number): void {
    if (!this.#isStopped) this.#schedule(delayMs);
  }

  async #prove(): Promise<ArchiveProof> {
    const { objects, clock, logger, node, secrets, threads } = this.#options;
    const { isOnTimeline, onMissing, onUnreadable } = this.#links;
    const cluster = node.clusterId ?? node.provisionalId;
    const pinned = node.pin();
    if (cluster === undefined || pinned === undefined) {
      pinned?.release();
      throw new DqliteError('IO', "this node's databases are temporarily incomplete: try again");
    }
    const { index: entry } = pinned;
    const at = new Date(clock.wallMs()).toISOString();
    let defect: string | undefined;
    let trial: Trial | undefined;
    // Use a dedicated thread, so that decoding large objects does not delay new chunks.
    const packer = (this.#packer = new Packer(threads));
    try {
      const keys = await decryptionKeys(objects, cluster, secrets());
      const reader = new ArchiveReader({ objects, clock, keys, run: packer.run, parallel: BACKGROUND_REQUESTS });
      trial = await tryRestore(
        { reader, cluster, clock, isOnTimeline, onMissing, isStopped: () => this.#isStopped },
        pinned,
      );
      defect = trial.difference;
    } catch (error) {
      if (!isDamage(error)) throw error;
      defect = error.message;
      onUnreadable(entry);
    } finally {
      packer.close();
      pinned.release();
    }
    this.last = { entry, at, defect };
    if (defect === undefined) logger.info({ entry, pages: trial!.pages }, 'archive verified: it matches the databases');
    else
      logger.error(
        { entry, defect },
        'THE DATABASES CANNOT BE RESTORED: the archive does not match the live databases',
      );
    return this.last;
  }
}
