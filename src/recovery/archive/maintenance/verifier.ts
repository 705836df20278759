/** Verifies daily that the databases can be restored (`verification.ts`). The leader leaves this to other voters, if any. */

import type { ArchiveVerification } from '../../../client/index.ts';
import { sleep } from '../../../base/host/index.ts';
import type { Timer } from '../../../base/host/types.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import type { Finding } from '../../../base/lib/finding.ts';
import { gapsText } from '../../../protocol/report.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS, type ArchiverOptions } from '../archived-node.ts';
import type { RunJob } from '../jobs.ts';
import { decryptionKeys } from '../keys.ts';
import { PackerThread } from '../packer.ts';
import { ArchiveReader, isDamageError, isConfigurationError } from '../read/reader.ts';
import { listGaps, type SpanGap } from '../read/spans.ts';
import { readTimelines } from '../read/timeline.ts';
import { GAP_CONFIRMATION_MS } from './maintenance.ts';
import { verifyRestore, type VerificationResult } from './verification.ts';

const INTERVAL_MS = DAY_MS;
/** The first verification comes soon after startup, because the node does not remember earlier ones. */
const FIRST_DELAY_MS = 10 * MINUTE_MS;
/** The delay before the next attempt if a verification failed, could not run, or was skipped because this node is the leader. */
const RETRY_MS = HOUR_MS;
/** After a failed verification, how often to look for the base snapshot that repairs the archive. */
const REPAIR_POLL_MS = MINUTE_MS;
const MAX_REPORTED_GAPS = 5;

export interface VerifierDependencies {
  /** Whether the archive's current timeline is known to be this node's history. */
  readonly isOnTimeline: () => boolean;
  /** Called while the archive does not have the entry that is being verified. */
  readonly onEntryMissing: () => void;
  /** Called when entry `index` cannot be restored because an object is damaged or missing. */
  readonly onUnreadable: (index: LogIndex) => void;
}

export class Verifier {
  readonly #options: ArchiverOptions;
  readonly #deps: VerifierDependencies;
  #packer: PackerThread | undefined = undefined;
  #timer: Timer | undefined = undefined;
  #running: Promise<ArchiveVerification> | undefined = undefined;
  #isSampling = false;
  #isStopped = false;
  /** The number of the next sample. It starts from the current date, so it also advances on a node that restarts daily. */
  #nextSampleNumber: number;
  /** The monotonic time of the next scheduled verification. */
  #dueMs = 0;
  /** A multiplier for the retry delays. It doubles after each failed verification, because a retry downloads everything. */
  #backoffFactor = 1;
  /** The path of the newest base snapshot when the last verification began. */
  #lastBasePath: string | undefined = undefined;
  /** Set while scheduled verifications cannot run. */
  #runFailure: { readonly message: string; readonly sinceMs: number } | undefined = undefined;
  lastResult: ArchiveVerification | undefined = undefined;

  constructor(options: ArchiverOptions, dependencies: VerifierDependencies) {
    this.#options = options;
    this.#deps = dependencies;
    // Adding the node ID makes the followers verify different samples.
    this.#nextSampleNumber = Math.floor(options.clock.wallMs() / INTERVAL_MS) + Number(options.node.id % 1000n);
  }

  get findings(): Finding[] {
    const gaps = this.lastResult?.gaps;
    const warnings: Finding[] = gaps ? [{ kind: 'archive-gap', severity: 'warning', message: gapsText(gaps) }] : [];
    return [...this.#failures, ...warnings];
  }

  /** Each node reports its own failed verification, because another node's later sample may miss the damage. */
  get #failures(): Finding[] {
    const { entry, defect } = this.lastResult ?? {};
    if (defect !== undefined) {
      const message = `archive verification failed at entry ${entry}: ${defect}`;
      return [{ kind: 'archive-verification-failed', severity: 'problem', message }];
    }
    if (this.#runFailure === undefined) return [];
    const isLasting = this.#options.clock.monotonicMs() - this.#runFailure.sinceMs >= INTERVAL_MS;
    const message = `archive verification cannot run: ${this.#runFailure.message}`;
    return [{ kind: 'archive-unverified', severity: isLasting ? 'problem' : 'warning', message }];
  }

  start(): void {
    this.#dueMs = this.#options.clock.monotonicMs() + FIRST_DELAY_MS;
    this.#schedule();
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#timer?.cancel();
    this.#packer?.close();
    await this.#running?.catch(() => {});
  }

  /** Verifies every page. Damage or a missing key is reported in the result. Rejects with DqliteError if the archive is unreachable. */
  async verify(): Promise<ArchiveVerification> {
    while (this.#running !== undefined && this.#isSampling) await this.#running.catch(() => {});
    return this.#startVerification(undefined);
  }

  get #hasFoundDamage(): boolean {
    return this.lastResult?.defect !== undefined;
  }

  #startVerification(sample: number | undefined): Promise<ArchiveVerification> {
    if (this.#running !== undefined) return this.#running;
    this.#isSampling = sample !== undefined;
    return (this.#running = this.#verifyArchive(sample).finally(() => {
      this.#running = undefined;
      this.#schedule();
    }));
  }

  #schedule(): void {
    const { clock } = this.#options;
    this.#timer?.cancel();
    if (this.#isStopped) return;
    const isWatching = this.#hasFoundDamage && this.#runFailure === undefined;
    const delayMs = Math.min(
      Math.max(0, this.#dueMs - clock.monotonicMs()),
      isWatching ? this.#backoffFactor * REPAIR_POLL_MS : Infinity,
    );
    this.#timer = clock.setTimer(delayMs, () => void this.#tick().then(() => this.#schedule()));
  }

  async #tick(): Promise<void> {
    const { clock, node, logger } = this.#options;
    const startMs = clock.monotonicMs();
    const isDue = startMs >= this.#dueMs || !this.#hasFoundDamage;
    this.#dueMs = isDue ? startMs + RETRY_MS : this.#dueMs;
    // A node that reports a gap keeps verifying, so that its warning ends with the gap.
    if (node.canDelegateVerification && !this.#hasFoundDamage && this.lastResult?.gaps === undefined) {
      this.#runFailure = undefined;
      return;
    }
    try {
      if (!isDue && (await this.#newestBasePath()) === this.#lastBasePath) return;
      // After a failure, verify every page, because a sample cannot show that the damage is repaired.
      await this.#startVerification(this.#hasFoundDamage ? undefined : this.#nextSampleNumber);
      this.#nextSampleNumber++;
      if (!this.#hasFoundDamage) this.#dueMs = Math.max(startMs + INTERVAL_MS, clock.monotonicMs() + RETRY_MS);
    } catch (error) {
      if (this.#isStopped) return;
      logger.warn({ error: messageOf(error) }, 'archive verification could not run: retrying');
      this.#runFailure = { message: messageOf(error), sinceMs: this.#runFailure?.sinceMs ?? startMs };
      this.#dueMs = clock.monotonicMs() + RETRY_MS;
    }
  }

  async #newestBasePath(): Promise<string | undefined> {
    const { objects, node } = this.#options;
    const timeline = (await readTimelines(objects, (node.clusterId ?? node.provisionalId)!)).at(-1)!;
    return (await timeline.newestSnapshot())?.path;
  }

  /** Lists a second time if it finds a gap, because a listing can lag behind a merge. */
  async #findGaps(cluster: string): Promise<ArchiveVerification['gaps']> {
    const { objects, clock, days } = this.#options;
    const list = async (): Promise<SpanGap[]> => {
      const gaps = await listGaps((await readTimelines(objects, cluster)).at(-1)!);
      return gaps.filter(({ untilMs }) => untilMs > clock.wallMs() - days * DAY_MS);
    };
    const suspected = await list();
    if (suspected.length === 0) return undefined;
    for (let waitedMs = 0; waitedMs < GAP_CONFIRMATION_MS && !this.#isStopped; waitedMs += 500) await sleep(clock, 500);
    const confirmed = (await list())
      .filter(gap => suspected.some(({ first }) => first === gap.first))
      .map(({ first, last, untilMs }) => ({ first, last, until: new Date(untilMs).toISOString() }));
    return confirmed.length === 0 ? undefined : confirmed.slice(-MAX_REPORTED_GAPS);
  }

  async #verifyArchive(sampleNumber: number | undefined): Promise<ArchiveVerification> {
    const { objects, clock, logger, node, secrets, threads } = this.#options;
    const { isOnTimeline, onEntryMissing, onUnreadable } = this.#deps;
    const cluster = node.clusterId ?? node.provisionalId;
    const pinned = node.pinDatabases();
    if (cluster === undefined || pinned === undefined) {
      pinned?.release();
      throw new DqliteError('IO', "this node's databases are temporarily incomplete: try again");
    }
    const { index: entry } = pinned;
    const at = new Date(clock.wallMs()).toISOString();
    let defect: string | undefined;
    let verification: VerificationResult | undefined;
    // Use a dedicated thread, so that decoding large objects does not delay new chunks.
    const packer = (this.#packer = new PackerThread(threads, { isBackground: true }));
    try {
      this.#lastBasePath = await this.#newestBasePath();
      const keys = await decryptionKeys(objects, cluster, secrets());
      const reader = new ArchiveReader({ objects, clock, keys, run: treatMissingKeyAsDamage(packer.run) });
      verification = await verifyRestore(
        { reader, cluster, clock, sampleNumber, isOnTimeline, onEntryMissing, isStopped: () => this.#isStopped },
        pinned,
      );
      defect = verification.difference;
    } catch (error) {
      if (!isDamageError(error)) throw error;
      defect = error.message;
      onUnreadable(entry);
    } finally {
      packer.close();
      pinned.release();
    }
    const gaps = defect === undefined ? await this.#findGaps(cluster) : undefined;
    if (gaps !== undefined) logger.warn({ gaps }, 'the archive has gaps within its retention period');
    this.#backoffFactor = this.#hasFoundDamage ? 2 * this.#backoffFactor : 1;
    if (defect !== undefined) this.#dueMs = clock.monotonicMs() + Math.min(INTERVAL_MS, this.#backoffFactor * RETRY_MS);
    [this.lastResult, this.#runFailure] = [{ entry, at, defect, ...(gaps && { gaps }) }, undefined];
    if (defect === undefined)
      logger.info({ entry, pages: verification!.pages }, 'archive verified: it matches the databases');
    else
      logger.error(
        { entry, defect },
        'THE DATABASES CANNOT BE RESTORED: the archive does not match the live databases',
      );
    return this.lastResult;
  }
}

/** A job fails with CONFIGURATION if no key decrypts its object. For a restore, that is as bad as damage. */
function treatMissingKeyAsDamage(run: RunJob): RunJob {
  return (name, ...parameters) =>
    run(name, ...parameters).catch((error: unknown) => {
      if (!isConfigurationError(error)) throw error;
      throw new DqliteError('DAMAGED', error.message, { cause: error, hint: error.hint });
    });
}
