/**
 * Several machines on one computer: each is a network namespace of Linux, and a bridge connects them. Messages from one
 * machine to another are lost if the sender has a wrong hardware address for the receiver. So a link can fail in one
 * direction, and nobody gets an error: senders wait, as they do for a machine without power.
 *
 * The process itself is the machine `clients`. It must run in namespaces of its own (`namespaces.ts`), which end with it.
 */

import { execFile } from 'node:child_process';

export const CLIENTS = 'clients';
const CLIENTS_ADDRESS = '10.0.0.1';
/** No machine has this hardware address. */
const NOWHERE = '02:00:00:00:ff:ff';
/** The number of initially unassigned addresses. It is small, so that a machine soon reuses another one's address. */
const SPARE_ADDRESSES = 2;

/** One direction between two machines. */
export interface Link {
  readonly from: string;
  readonly to: string;
}

interface Machine {
  readonly hardware: string;
  address: string;
  hasPower: boolean;
}

export class Lan {
  readonly #machines = new Map<string, Machine>();
  /** Unassigned addresses, least recently used first. */
  readonly #free: string[];
  /** Each list contains links that drop all packets. A link can be in several lists. */
  readonly #cuts = new Set<readonly Link[]>();
  /** The hardware addresses set so far in each machine's neighbor table, keyed by `from address`. */
  readonly #known = new Map<string, string>();
  #applied: Promise<unknown> = Promise.resolve();

  private constructor(names: readonly string[]) {
    const all = [CLIENTS, ...names].map((name, number): [string, Machine] => [
      name,
      {
        hardware: `02:00:00:00:00:${(number + 1).toString(16).padStart(2, '0')}`,
        address: number === 0 ? CLIENTS_ADDRESS : `10.0.0.${number + 10}`,
        hasPower: true,
      },
    ]);
    for (const [name, machine] of all) this.#machines.set(name, machine);
    this.#free = Array.from({ length: SPARE_ADDRESSES }, (_, i) => `10.0.0.${names.length + 11 + i}`);
  }

  static async create(names: readonly string[]): Promise<Lan> {
    const lan = new Lan(names);
    await ip([
      'link set lo up',
      `link add eth0 address ${lan.#machine(CLIENTS).hardware} type bridge`,
      'link set eth0 up',
      `addr add ${CLIENTS_ADDRESS}/24 dev eth0`,
      ...names.map(name => `netns add ${name}`),
      ...names.flatMap(name => [
        `link add to-${name} type veth peer name eth0 address ${lan.#machine(name).hardware} netns ${name}`,
        `link set to-${name} master eth0 up`,
      ]),
    ]);
    for (const name of names) {
      const { address } = lan.#machine(name);
      await ip(['link set lo up', `addr add ${address}/24 dev eth0`, 'link set eth0 up'], name);
    }
    await lan.#apply();
    return lan;
  }

  address(name: string): string {
    return this.#machine(name).address;
  }

  /** The arguments for `ip` that run the following command on a machine. */
  place(name: string): readonly string[] {
    return ['netns', 'exec', name];
  }

  /** Moves a machine to the least recently used address. */
  async move(name: string): Promise<void> {
    const machine = this.#machine(name);
    const former = machine.address;
    machine.address = this.#free.shift()!;
    this.#free.push(former);
    await ip([`addr del ${former}/24 dev eth0`, `addr add ${machine.address}/24 dev eth0`], name);
    await this.#apply();
  }

  /** Drops all packets on these links until `mend` is called with the same list. */
  async cut(links: readonly Link[]): Promise<void> {
    this.#cuts.add(links);
    await this.#apply();
  }

  async mend(links: readonly Link[]): Promise<void> {
    this.#cuts.delete(links);
    await this.#apply();
  }

  /** Connects or disconnects the machine in both directions. */
  async power(name: string, isOn: boolean): Promise<void> {
    this.#machine(name).hasPower = isOn;
    await this.#apply();
  }

  #machine(name: string): Machine {
    return this.#machines.get(name)!;
  }

  #hardwareFor(from: string, address: string): string {
    const [to, machine] = [...this.#machines].find(([, one]) => one.address === address) ?? [];
    const isCut = [...this.#cuts].some(links => links.some(link => link.from === from && link.to === to));
    return machine?.hasPower === true && this.#machine(from).hasPower && !isCut ? machine.hardware : NOWHERE;
  }

  /** Applies the changes to each machine, one at a time. */
  #apply(): Promise<unknown> {
    this.#applied = this.#applied.then(() => Promise.all([...this.#machines.keys()].map(name => this.#teach(name))));
    return this.#applied;
  }

  async #teach(from: string): Promise<void> {
    const own = this.#machine(from).address;
    const addresses = [...[...this.#machines.values()].map(({ address }) => address), ...this.#free];
    const lines: string[] = [];
    for (const address of addresses) {
      const hardware = this.#hardwareFor(from, address);
      if (address === own || this.#known.get(`${from} ${address}`) === hardware) continue;
      this.#known.set(`${from} ${address}`, hardware);
      lines.push(`neigh replace ${address} lladdr ${hardware} nud permanent dev eth0`);
    }
    if (lines.length > 0) await ip(lines, from);
  }
}

/** Runs commands of `ip` in this network namespace, or in that of a machine. */
function ip(lines: readonly string[], name: string = CLIENTS): Promise<void> {
  const place = name === CLIENTS ? [] : ['-n', name];
  return new Promise((resolve, reject) => {
    const child = execFile('ip', [...place, '-batch', '-'], (error, _stdout, stderr) => {
      if (error === null) resolve();
      else reject(new Error(`ip ${place.join(' ')}: ${stderr}${lines.join('\n')}`, { cause: error }));
    });
    child.stdin!.end(`${lines.join('\n')}\n`);
  });
}
