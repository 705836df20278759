/** The JSON in a LEASE request and in its response (wire spec section 3.41). */

import { isApplicationName } from '../lib/epoch.ts';

/**
 * What a supervisor is doing. Only a machine in `standby` can get the lease. `running`: the application accepts
 * connections. `backoff`: it has failed on this machine recently. `leaving`: the supervisor is shutting down.
 */
export type MachineState = 'standby' | 'starting' | 'running' | 'stopping' | 'backoff' | 'leaving';

const STATES: readonly MachineState[] = ['standby', 'starting', 'running', 'stopping', 'backoff', 'leaving'];

export interface MachineStatus {
  /** The address of the machine's node. */
  readonly address: string;
  readonly state: MachineState;
  /** The address at which other machines reach its `--listen` port. */
  readonly listen?: string | undefined;
  /** Why the application last failed on this machine. */
  readonly failure?: string | undefined;
}

/** An application that `dqlite-node run` supervises, as the leader sees it. */
export interface ApplicationStatus {
  readonly name: string;
  /** Whether it runs on all machines. The lease then only permits a start. */
  readonly isEverywhere: boolean;
  readonly epoch: number;
  /** The address of the node whose machine holds the lease. */
  readonly active?: string | undefined;
  /** The machine that an operator has chosen as the next holder. */
  readonly movingTo?: string | undefined;
  /** Why the leader grants no lease. */
  readonly obstacle?: string | undefined;
  /** The machines whose supervisors have reported recently. */
  readonly machines: readonly MachineStatus[];
}

/** The periodic report of a supervisor. It renews the lease if the supervisor holds it. */
export interface Renewal extends MachineStatus {
  readonly kind: 'renew';
  readonly application: string;
  /** A random id of the supervisor's process. A restarted supervisor does not inherit the lease. */
  readonly supervisor: string;
  readonly isEverywhere: boolean;
  /** The supervisor has released all epochs up to this one. */
  readonly released: number;
  /** Whether it wants the next epoch too, instead of giving another machine its turn. */
  readonly stays: boolean;
}

interface Move {
  readonly kind: 'move';
  /** May be omitted if there is only one. */
  readonly application?: string | undefined;
  readonly address: string;
}

export type LeaseRequest = Renewal | Move;

export interface LeaseAnswer extends ApplicationStatus {
  /** Whether the supervisor that sent the request holds `epoch`. */
  readonly isHolder: boolean;
}

const MAX_TEXT_LENGTH = 500;

const isText = (value: unknown): boolean =>
  typeof value === 'string' && value !== '' && value.length <= MAX_TEXT_LENGTH && !/\p{Cc}/u.test(value);
const isFlag = (value: unknown): boolean => typeof value === 'boolean';
const isOptionalText = (value: unknown): boolean => value === undefined || isText(value);

const FIELDS: Readonly<Record<LeaseRequest['kind'], Readonly<Record<string, (value: unknown) => boolean>>>> = {
  move: { application: isOptionalText, address: isText },
  renew: {
    application: isApplicationName,
    address: isText,
    supervisor: isText,
    state: value => STATES.includes(value as MachineState),
    listen: isOptionalText,
    failure: isOptionalText,
    isEverywhere: isFlag,
    released: Number.isSafeInteger,
    stays: isFlag,
  },
};

/** Validates a request and drops unknown fields. Throws Error. */
export function readLeaseRequest(value: unknown): LeaseRequest {
  const given = (value ?? {}) as Readonly<Record<string, unknown>>;
  const { kind } = given;
  if (kind !== 'renew' && kind !== 'move') throw new Error('"kind" must be "renew" or "move"');
  const request: Record<string, unknown> = { kind };
  for (const [name, isValid] of Object.entries(FIELDS[kind])) {
    if (!isValid(given[name])) throw new Error(`"${name}" is missing or invalid`);
    request[name] = given[name];
  }
  return request as unknown as LeaseRequest;
}
