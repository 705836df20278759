/** The JSON in a LEASE request and in its response (wire spec section 3.41). */

import { isApplicationName } from '../../base/lib/epoch.ts';

/**
 * A supervisor's state. Only a machine in `standby` can get the lease. In `running`, the application accepts connections. In
 * `backoff`, it has recently failed on this machine, or an `obstacle` concern prevents it from running. In `leaving`, the
 * supervisor is shutting down.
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
  /** The version of the application that runs on this machine, or that would start there. Missing if it is unknown. */
  readonly version?: string | undefined;
  /** A digest of the machine's `--replicate-files`. Missing without that option. */
  readonly files?: string | undefined;
  /** How the machine runs the application. */
  readonly setup?: MachineSetup | undefined;
  /** Issues that endanger the application's data or prevent it from running on this machine. Missing if there are none. */
  readonly concerns?: readonly Concern[] | undefined;
}

/** Digests of how a machine runs the application. Two setups match if `paths` and `command` agree in absolute or relative form. */
export interface MachineSetup {
  /** The database names of `--replicate`, and their exceptions in `--local`. */
  readonly databases: string;
  /** The working directory and the replicated paths: absolute, and relative to that directory. */
  readonly paths: readonly string[];
  /** The application's command, with absolute paths and with paths relative to the working directory. */
  readonly command: readonly string[];
  /** Whether the application has run with these paths and this command, and has opened no unlisted database. */
  readonly isVerified: boolean;
  /** The environment variables that point to replicated data, as `NAME=target`. */
  readonly variables?: readonly string[] | undefined;
  /** The port of `--to`. */
  readonly port?: number | undefined;
}

export interface Concern {
  /** An `obstacle` is a problem that also keeps the application from running on the machine. */
  readonly severity: 'warning' | 'problem' | 'obstacle';
  readonly message: string;
}

/** An application that `dqlite-node run` supervises, as the leader sees it. */
export interface ApplicationStatus {
  readonly name: string;
  /** Whether the application runs on all machines (`--all`). The lease then only grants permission to start. */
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
export interface LeaseRenewal extends MachineStatus {
  readonly kind: 'renew';
  readonly application: string;
  /** A random id of the supervisor's process. A restarted supervisor does not inherit the lease. */
  readonly supervisor: string;
  readonly isEverywhere: boolean;
  /** The supervisor has released all epochs up to this one. */
  readonly released: number;
  /** Whether the supervisor wants the lease back after releasing it, instead of passing it to another machine. */
  readonly stays: boolean;
}

interface LeaseMoveRequest {
  readonly kind: 'move';
  /** The application to move. May be omitted if the cluster supervises only one application. */
  readonly application?: string | undefined;
  readonly address: string;
}

export type LeaseRequest = LeaseRenewal | LeaseMoveRequest;

export interface LeaseResponse extends ApplicationStatus {
  /** Whether the supervisor that sent the request holds `epoch`. */
  readonly isHolder: boolean;
}

const MAX_TEXT_LENGTH = 500;
const MAX_MESSAGE_LENGTH = 2000;
const MAX_CONCERNS = 10;
const MAX_DIGESTS = 4;
export const MAX_VARIABLES = 20;

const toOneLine = (text: string, length: number): string => text.replaceAll(/\p{Cc}+/gu, ' ').slice(0, length);

type MachineTextFields = Pick<MachineStatus, 'failure' | 'version' | 'concerns'>;

/** Shortens the text fields of a report to the lengths that the leader accepts. */
export const truncateTexts = ({ failure, version, concerns = [] }: MachineTextFields): MachineTextFields => ({
  version: version && toOneLine(version, MAX_TEXT_LENGTH),
  failure: failure && toOneLine(failure, MAX_TEXT_LENGTH),
  concerns:
    concerns.length === 0
      ? undefined
      : concerns
          .slice(0, MAX_CONCERNS)
          .map(({ severity, message }) => ({ severity, message: toOneLine(message, MAX_MESSAGE_LENGTH) })),
});

const isText = (value: unknown, length = MAX_TEXT_LENGTH): boolean =>
  typeof value === 'string' && value !== '' && value.length <= length && !/\p{Cc}/u.test(value);
/** Accepts unknown severities, which a later version may add. They are treated as problems. */
const isConcern = (value: Partial<Concern> | null): boolean =>
  isText(value?.severity) && isText(value?.message, MAX_MESSAGE_LENGTH);
const isBoolean = (value: unknown): boolean => typeof value === 'boolean';
const isTextList = (value: unknown, limit = MAX_DIGESTS): boolean =>
  Array.isArray(value) && value.length <= limit && value.every(digest => isText(digest));
const isSetup = (value: Partial<MachineSetup> | null): boolean =>
  isText(value?.databases) &&
  isTextList(value?.paths) &&
  isTextList(value?.command) &&
  isBoolean(value?.isVerified) &&
  Number.isInteger(value?.port ?? 0) &&
  isTextList(value?.variables ?? [], MAX_VARIABLES);
const isOptionalText = (value: unknown): boolean => value === undefined || isText(value);

const FIELD_VALIDATORS: Readonly<Record<LeaseRequest['kind'], Readonly<Record<string, (value: unknown) => boolean>>>> =
  {
    move: { application: isOptionalText, address: isText },
    renew: {
      application: isApplicationName,
      address: isText,
      supervisor: isText,
      state: value => STATES.includes(value as MachineState),
      listen: isOptionalText,
      failure: isOptionalText,
      version: isOptionalText,
      files: isOptionalText,
      setup: value => value === undefined || isSetup(value),
      concerns: value =>
        value === undefined || (Array.isArray(value) && value.length <= MAX_CONCERNS && value.every(isConcern)),
      isEverywhere: isBoolean,
      released: Number.isSafeInteger,
      stays: isBoolean,
    },
  };

/** Validates a request and drops unknown fields. Throws Error. */
export function readLeaseRequest(value: unknown): LeaseRequest {
  const given = (value ?? {}) as Readonly<Record<string, unknown>>;
  const { kind } = given;
  if (kind !== 'renew' && kind !== 'move') throw new Error('"kind" must be "renew" or "move"');
  const request: Record<string, unknown> = { kind };
  for (const [name, isValid] of Object.entries(FIELD_VALIDATORS[kind])) {
    if (!isValid(given[name])) throw new Error(`"${name}" is missing or invalid`);
    if (!['concerns', 'version', 'files', 'setup'].includes(name) || given[name] !== undefined)
      request[name] = given[name];
  }
  return request as unknown as LeaseRequest;
}
