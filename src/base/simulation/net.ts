/** `Net` of one simulated process. */

import { DqliteError } from '../lib/errors.ts';
import type { SeededRandom } from '../lib/random.ts';
import {
  KEEP_ALIVE_MS,
  parseAddress,
  type Credentials,
  type EncryptedNet,
  type EncryptionOptions,
  type Connection,
  type ConnectionHandlers,
  type Listener,
  type Net,
  type ParsedAddress,
} from '../host/index.ts';
import { SimulatedConnection, type ConnectionOwner } from './connection.ts';
import type { Phase, SimulatedCpu } from './cpu.ts';
import { Wire, type SimulatedRoutes } from './wire.ts';

/** How long TCP keepalive takes to detect a dead peer: `KEEP_ALIVE_MS` of idle time, then ten probes a second apart. */
const KEEP_ALIVE_TIMEOUT_MS = KEEP_ALIVE_MS + 10_000;

export interface ListeningProcess {
  readonly net: SimulatedNet;
  readonly accept: (connection: Connection) => ConnectionHandlers;
}

/** A process's view of the network: the machines and the listening processes. */
export interface NetworkView extends SimulatedRoutes {
  /** Whether connections that other machines have opened to this one are blocked. */
  isIncomingBlocked(machine: string): boolean;
  readonly random: SeededRandom;
  isUp(machine: string): boolean;
  powerOff(machine: string): void;
  freePort(): number;
  /** Registers a listener for the address `key`. Returns false if another process already listens there. */
  listen(key: string, process: ListeningProcess): boolean;
  unlisten(key: string, process: ListeningProcess): void;
  listener(key: string): ListeningProcess | undefined;
  /** Returns the machine that an address belongs to; undefined if no process has listened there yet. */
  machineOf(key: string): string | undefined;
}

export class SimulatedNet implements Net, ConnectionOwner {
  readonly machine: string;
  readonly random: SeededRandom;
  readonly #network: NetworkView;
  readonly #cpu: SimulatedCpu;
  readonly #connections = new Set<SimulatedConnection>();
  readonly #listening = new Map<string, ListeningProcess>();
  #encryption: EncryptionOptions | undefined = undefined;
  #stopped = false;

  constructor(network: NetworkView, machine: string, processor: SimulatedCpu) {
    this.#network = network;
    this.#cpu = processor;
    this.machine = machine;
    this.random = network.random;
  }

  async listen(address: string, accept: (connection: Connection) => ConnectionHandlers): Promise<Listener> {
    const bound = this.#assignFreeAddress(parseAddress(address));
    const key = this.#listenerKey(bound);
    const process: ListeningProcess = { net: this, accept };
    await this.#nextTurn();
    if (!this.#network.listen(key, process)) {
      throw new DqliteError('IO', `cannot listen on ${address}: the address is in use`, {
        hint: 'choose another address, or stop the process that is using this one',
      });
    }
    this.#listening.set(key, process);
    return {
      address: formatAddress(bound),
      close: async () => {
        this.#network.unlisten(key, process);
        await this.#nextTurn();
      },
    };
  }

  flush(): void {}

  /** Makes the process use TLS for all connections. The two ends compare their keys, but nothing is encrypted. */
  encrypted(options: EncryptionOptions): EncryptedNet {
    this.#encryption = options;
    const renew = (credentials: Credentials): void => {
      this.#encryption = { ...options, credentials };
    };
    return {
      renew,
      flush: () => {},
      listen: (address, accept) => this.listen(address, accept),
      connect: (address, timeoutMs) => this.connect(address, timeoutMs),
    };
  }

  async connect(address: string, timeoutMs: number): Promise<(handlers: ConnectionHandlers) => Connection> {
    const key = this.#listenerKey(parseAddress(address));
    const network = this.#network;
    const target = network.machineOf(key) ?? this.machine;
    const routes: SimulatedRoutes = {
      scheduler: network.scheduler,
      latencyMs: (from, to) => network.latencyMs(from, to),
      isBlocked: (from, to) => network.isBlocked(from, to) || (from !== to && network.isIncomingBlocked(target)),
    };
    const outbound = new Wire(routes, this.machine, target);
    const inbound = new Wire(routes, target, this.machine);
    return new Promise((resolve, reject) => {
      let isSettled = false;
      const fail = (why: string): void => {
        if (!isSettled) reject(new DqliteError('CONNECTION', `cannot connect to ${address}: ${why}`));
        isSettled = true;
      };
      const timer = network.scheduler.schedule(timeoutMs, () =>
        this.#runUnlessStopped('timer', () => fail(`no response within ${timeoutMs} ms`)),
      );
      const refuse = (why: string): void =>
        inbound.send(() => {
          timer.cancel();
          this.#runUnlessStopped('io', () => fail(why));
        });
      outbound.send(() => {
        if (!network.isUp(target)) return;
        const process = network.listener(key);
        if (process === undefined || process.net.machine !== target) return refuse('connection refused');
        const problem = this.#handshakeError(process.net);
        if (problem !== undefined) return refuse(problem);
        const [mine, theirs] = this.#createConnectionPair(address, process, outbound, inbound);
        inbound.send(() => {
          timer.cancel();
          if (isSettled || this.#stopped) {
            mine.closeOnExit();
            return;
          }
          isSettled = true;
          this.#runUnlessStopped('io', () =>
            resolve(handlers => {
              mine.attach(handlers);
              return mine;
            }),
          );
        });
        process.net.runSoon(() => theirs.attach(process.accept(theirs)));
      });
    });
  }

  /** Kills the process. The system closes its connections. */
  kill(): void {
    this.#stop();
    for (const end of this.#connections) end.closeOnExit();
  }

  powerOff(): void {
    this.#stop();
    this.#network.powerOff(this.machine);
    for (const end of this.#connections) end.dropSilently();
    this.#network.scheduler.schedule(KEEP_ALIVE_TIMEOUT_MS, () => {
      for (const end of this.#connections) end.expirePeer();
    });
  }

  /** Breaks all connections of this process, like a firewall that has lost its state. */
  resetConnections(): void {
    for (const end of this.#connections) end.fail();
  }

  runSoon(run: () => void): void {
    this.#network.scheduler.schedule(0, () => this.#runUnlessStopped('io', run));
  }

  #runUnlessStopped(phase: Phase, run: () => void): void {
    this.#cpu.run(phase, () => {
      if (!this.#stopped) run();
    });
  }

  isUp(): boolean {
    return this.#network.isUp(this.machine);
  }

  closed(end: SimulatedConnection): void {
    this.#connections.delete(end);
  }

  /** Returns why the two processes cannot connect; undefined if they can. */
  #handshakeError(other: SimulatedNet): string | undefined {
    const [mine, theirs] = [this.#encryption, other.#encryption];
    if (mine === undefined) return undefined;
    if (theirs === undefined) return mine.allowsPlainText() ? undefined : 'it does not use TLS';
    const isKnown = mine.credentials.kindOf(theirs.credentials) === 'member';
    return isKnown && theirs.credentials.kindOf(mine.credentials) !== undefined ? undefined : 'it has another secret';
  }

  #createConnectionPair(
    address: string,
    process: ListeningProcess,
    outbound: Wire,
    inbound: Wire,
  ): [mine: SimulatedConnection, theirs: SimulatedConnection] {
    const mine = new SimulatedConnection(this, address, outbound, true);
    const theirs = new SimulatedConnection(process.net, `${this.machine}:${this.#network.freePort()}`, inbound, false);
    SimulatedConnection.pair(mine, theirs);
    const [own, other] = [this.#encryption?.credentials, process.net.#encryption?.credentials];
    if (own !== undefined && other !== undefined) {
      mine.kind = own.kindOf(other);
      theirs.kind = other.kindOf(own);
    }
    this.#connections.add(mine);
    process.net.#connections.add(theirs);
    return [mine, theirs];
  }

  #stop(): void {
    this.#stopped = true;
    for (const [key, process] of this.#listening) this.#network.unlisten(key, process);
  }

  #nextTurn(): Promise<void> {
    return new Promise(resolve => this.runSoon(resolve));
  }

  #assignFreeAddress(address: ParsedAddress): ParsedAddress {
    if (address.kind === 'tcp') return address.port === 0 ? { ...address, port: this.#network.freePort() } : address;
    return address.name === '' ? { ...address, name: `simulated-${this.#network.freePort()}` } : address;
  }

  #listenerKey(address: ParsedAddress): string {
    return address.kind === 'tcp' ? formatAddress(address) : `${this.machine}${formatAddress(address)}`;
  }
}

function formatAddress(address: ParsedAddress): string {
  if (address.kind === 'abstract') return `@${address.name}`;
  return address.host.includes(':') ? `[${address.host}]:${address.port}` : `${address.host}:${address.port}`;
}
