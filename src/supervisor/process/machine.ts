/** Runs a supervisor on the real operating system: spawns the application, opens the ports and handles signals. */

import { waitAtMost, warnOfLoopbackName, type Host, type Logger } from '../../base/host/index.ts';
import type { Concern, MachineStatus } from '../../protocol/lease/index.ts';
import { ApplicationProcess, type ProcessOptions } from './application-process.ts';
import { checkStandbyPort, watchCommand } from './command-check.ts';
import { addressText, type Endpoint } from './endpoint.ts';
import { Forwarder } from './forwarder.ts';
import { ProcessGuard } from './guard.ts';
import { serveHealth, type Health } from './health.ts';
import { LeaseRouter } from './routes.ts';
import { Supervisor, type SupervisorOptions } from './supervisor.ts';
import { applicationVersionOf } from './version.ts';

export interface MachineOptions extends Pick<
  SupervisorOptions,
  'application' | 'address' | 'isEverywhere' | 'files' | 'setup' | 'maxRestarts' | 'times' | 'isRepairing'
> {
  readonly host: Host;
  readonly logger: Logger;
  readonly command: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  /** Returns the id of the cluster that assigns the epochs, if it has one. */
  readonly clusterId: () => string | undefined;
  /** The application's version. By default it is read from package.json. */
  readonly version: string | undefined;
  /** The parent directory of the per-instance directories. */
  readonly instancesDirectory: string;
  /** Compares this machine's setup with that of the other machines, and returns any concerns. */
  readonly review: (machines: readonly MachineStatus[], isRunning: boolean) => readonly Concern[];
  /** Whether the machine is still waiting for the initial import of the application's databases. */
  readonly isWaiting: () => boolean;
  /** From `--listen`: the endpoint that accepts client connections, and the address at which other machines reach it. */
  readonly listen: { readonly endpoint: Endpoint; readonly advertised: string } | undefined;
  /** Where the application listens. Required with `listen`. */
  readonly to: Endpoint | undefined;
  readonly health: Endpoint | undefined;
  readonly holdMs: number;
  readonly stopTimeoutMs: number;
}

/** How often a standby machine rereads the application's version, to notice upgrades. */
const VERSION_REFRESH_MS = 5000;
const STOP_SIGNALS = ['SIGTERM', 'SIGINT'] as const;
const FORWARDED_SIGNALS = ['SIGHUP', 'SIGQUIT', 'SIGUSR2'] as const;

export class Machine {
  readonly #options: MachineOptions;
  readonly #forwarder: Forwarder;
  readonly #cwd = process.cwd();
  readonly #stopController = new AbortController();
  readonly #cleanUps: (() => void)[] = [];
  /** The current concerns, keyed by the component that reported them. */
  readonly #concerns = new Map<string, readonly Concern[]>();
  #supervisor: Supervisor | undefined = undefined;
  #process: ApplicationProcess | undefined = undefined;
  #version: { readonly text: string | undefined; readonly readMs: number } = { text: undefined, readMs: -Infinity };

  constructor(options: MachineOptions) {
    this.#options = options;
    this.#forwarder = new Forwarder(options.holdMs, options.logger);
  }

  /** Aborted when the machine has been asked to stop. */
  get stopping(): AbortSignal {
    return this.#stopController.signal;
  }

  /** False only if a leader has reported that the application has never started in this cluster. */
  get mayAppHaveRun(): boolean {
    return this.#supervisor?.lease?.epoch !== 0;
  }

  /** Whether `--health` is set. A load balancer may then send traffic as soon as the state is `running`. */
  get servesHealth(): boolean {
    return this.#options.health !== undefined;
  }

  /** Opens the ports and begins to handle signals. Rejects with DqliteError CONFIGURATION. */
  async open(): Promise<void> {
    const { listen, health, logger } = this.#options;
    for (const signal of STOP_SIGNALS) this.#handleSignal(signal, () => this.#onStopSignal(signal));
    for (const signal of FORWARDED_SIGNALS) this.#handleSignal(signal, () => this.#process?.signal(signal));
    if (listen !== undefined) {
      const boundAddress = await this.#forwarder.listen(listen.endpoint);
      warnOfLoopbackName(logger, addressText(listen.endpoint), boundAddress, '--listen');
    }
    if (health === undefined) return;
    const read = (): Health => {
      const { state = 'waiting', lease } = this.#supervisor ?? {};
      return { state: this.#options.isWaiting() ? 'waiting' : state, active: lease?.active, epoch: lease?.epoch };
    };
    this.#cleanUps.push(await serveHealth(health, read, logger));
  }

  #handleSignal(signal: NodeJS.Signals, handler: () => void): void {
    process.on(signal, handler);
    this.#cleanUps.push(() => process.off(signal, handler));
  }

  #onStopSignal(signal: NodeJS.Signals): void {
    if (this.stopping.aborted) {
      // On a second signal, terminate immediately. The guard then kills the application.
      this.close();
      process.kill(process.pid, signal);
      return;
    }
    if (this.#process !== undefined) this.#process.stopSignal = signal;
    this.stop();
  }

  /** Replaces the concerns from one source, and logs the new ones. A concern of severity `obstacle` kills the application. */
  reportConcerns(source: string, concerns: readonly Concern[]): void {
    const { logger, isWaiting } = this.#options;
    const before = this.#concerns.get(source) ?? [];
    if (JSON.stringify(before) === JSON.stringify(concerns)) return;
    this.#concerns.set(source, concerns);
    this.#supervisor?.setConcerns([...this.#concerns.values()].flat());
    // Do not log while waiting for the first import, because the import logs its own reasons for waiting.
    if (isWaiting()) return;
    for (const { severity, message: reason } of concerns) {
      if (before.some(({ message }) => message === reason)) continue;
      if (severity === 'obstacle') logger.error({ reason }, 'the application cannot run on this machine');
      else logger.warn({ reason }, "the application's data needs attention");
    }
  }

  /** Returns a check that rejects if the application could not start. `dataDirectories` must be writable. */
  watchStart(dataDirectories: readonly string[]): () => Promise<void> {
    const { command, env, instancesDirectory } = this.#options;
    const checkCommand = watchCommand(command, this.#cwd, env, [instancesDirectory, ...dataDirectories]);
    return () => checkCommand().then(() => this.#checkPort());
  }

  /** Rejects if this machine is a standby whose application could not listen at `--to`. */
  async #checkPort(): Promise<void> {
    const { to, address } = this.#options;
    const { state, lease } = this.#supervisor ?? {};
    if (to !== undefined && lease !== undefined && (state === 'standby' || state === 'backoff'))
      await checkStandbyPort(to, address, lease.machines);
  }

  /** See `Supervisor.seekLease`. */
  seekLease(): boolean {
    return this.#supervisor?.seekLease() === true;
  }

  /** Makes `run` stop the application and hand it over to another machine. */
  stop(): void {
    this.#stopController.abort();
    this.#supervisor?.leave();
  }

  /**
   * Competes for the lease until the machine stops, and resolves with the exit code. `prepare` runs before each start of the
   * application. Rejects with DqliteError if the cluster rejects the application.
   */
  async run(leader: () => string | undefined, prepare: ProcessOptions['prepare']): Promise<number> {
    if (this.stopping.aborted) return 0;
    const options = this.#options;
    const { host, address, listen, to, env } = options;
    const guard = new ProcessGuard();
    this.#cleanUps.push(() => guard.close());
    const routes = listen && new LeaseRouter(this.#forwarder, address, to!);
    const supervisor: Supervisor = (this.#supervisor = new Supervisor({
      ...options,
      listen: listen?.advertised,
      target: to && addressText(to),
      leader,
      concerns: [...this.#concerns.values()].flat(),
      // Do not reread the version while the application runs, because it keeps the code that it loaded at startup.
      version: isRunning => this.#readVersion(isRunning ? Infinity : VERSION_REFRESH_MS),
      start: epoch => {
        this.#readVersion(0);
        const launch = {
          cwd: this.#cwd,
          env: { ...env, DQLITE_EPOCH: epoch, DQLITE_EPOCH_CLUSTER: options.clusterId() },
        };
        return (this.#process = new ApplicationProcess({ ...options, ...launch, guard, prepare }));
      },
      onChange: () => {
        routes?.update(supervisor.state, supervisor.lease, host.clock.monotonicMs());
        this.reportConcerns('setup', options.review(supervisor.lease?.machines ?? [], supervisor.state === 'running'));
      },
    }));
    const exit = await supervisor.finished;
    // Keep forwarding the accepted connections to the new active machine until they close.
    const { active, isEverywhere } = supervisor.lease ?? {};
    const hasSuccessor = active !== undefined && active !== address && isEverywhere === false;
    if (listen !== undefined && hasSuccessor)
      await waitAtMost(host.clock, options.stopTimeoutMs, this.#forwarder.drain());
    return exit?.code ?? 0;
  }

  #readVersion(maxAgeMs: number): string | undefined {
    const { version, command, env, host } = this.#options;
    const readMs = host.clock.monotonicMs();
    if (readMs - this.#version.readMs >= maxAgeMs)
      this.#version = { text: version ?? applicationVersionOf(command, this.#cwd, env), readMs };
    return this.#version.text;
  }

  close(): void {
    this.#supervisor?.close();
    this.#forwarder.close();
    for (const cleanUp of this.#cleanUps.splice(0)) cleanUp();
  }
}
