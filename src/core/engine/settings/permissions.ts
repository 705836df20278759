/**
 * Client permissions. The grants are stored in a database with a reserved name, so they are replicated and included in
 * snapshots like all other data. Each node keeps a parsed copy, which it reloads after each commit to that database. The
 * same database lists the frozen databases, which no client may change (design rules, "Frozen databases"). Sessions cache
 * their permission level, so requests need no lookup (`Session.permissionsChanged`).
 */

import { EPOCHS_DATABASE, FILES_PREFIX, PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { SQLITE_PERM, SQLITE_READONLY_FROZEN } from '../../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../../protocol/wire/index.ts';
import { SqlError } from '../../sqlite/index.ts';
import { Erasures } from './erasures.ts';
import { noDatabaseError } from '../failure.ts';
import { grantId, readGrantIndexes, type GrantIndexes, type HistoryPermission } from './grant-indexes.ts';
import { Quotas, readQuotas } from './quotas.ts';
import { SuspendedGrants } from './suspended-grants.ts';
import { SystemDatabase, type SettingsEngine } from './system-database.ts';
import { bytesToKey, keyToBytes } from '../text/sql-text.ts';
import { accessDenied, PERMISSION_LEVEL, PERMISSIONS, type PermissionLevel } from '../text/permission-levels.ts';

/** Whether a database is reserved for the node's internal writes. Administrators can only read it. */
export const isSystemDatabase = (key: string): boolean => key === PERMISSIONS_DATABASE || key === EPOCHS_DATABASE;

/** The identity of anyone who authenticates as a member. It has all permissions. */
export const MEMBER_IDENTITY = 'member';
/** The identity of every peer of a node without a member CA. It has all permissions if they are off, and none if they are on. */
export const UNVERIFIED_IDENTITY = 'unverified';
/** A grant to this name applies to all clients. It also identifies clients that present neither a key nor a token. */
export const EVERYBODY = 'everybody';
/** The identity with which this node itself changes grants and epochs. */
export const NODE_IDENTITY = 'node';

export interface PermissionGrant {
  /** The client: `key:` or `token:` with the SHA-256 of its public key or token, `shared`, or `everybody`. */
  readonly client: string;
  /** The name that an administrator gave the client, or an empty string. */
  readonly name: string;
  /** An empty string means all databases. */
  readonly database: string;
  readonly right: PermissionLevel;
}

export interface PermissionState {
  /** Whether grants are enforced for all clients. If not, every client that is not `limited` has all permissions. */
  readonly isOn: boolean;
  /** The clients for which grants are enforced even if `isOn` is false. */
  readonly limited: readonly string[];
  readonly grants: readonly PermissionGrant[];
}

const NOT_ENFORCED: PermissionState = { isOn: false, limited: [], grants: [] };
/** The fallback state if the grants cannot be read: only cluster members have access. */
const MEMBERS_ONLY: PermissionState = { isOn: true, limited: [], grants: [] };

export class Permissions {
  readonly quotas: Quotas = new Quotas();
  readonly erasures: Erasures;
  readonly suspended: SuspendedGrants;
  readonly #engine: SettingsEngine;
  readonly #database: SystemDatabase;
  #state = NOT_ENFORCED;
  /** Each client's levels, by database key. */
  #levels = new Map<string, Map<string, number>>();
  #limitedClients: ReadonlySet<string> = new Set();
  #grantIndexes: GrantIndexes = new Map();
  readonly #fingerprints = new Map<string, string>();
  #frozenKeys: ReadonlySet<string> = new Set();

  constructor(engine: SettingsEngine) {
    this.#engine = engine;
    this.#database = new SystemDatabase(engine, PERMISSIONS_DATABASE);
    this.erasures = new Erasures(this.#database);
    this.suspended = new SuspendedGrants(this.#database);
  }

  get state(): PermissionState {
    return this.#state;
  }

  /** Whether grants are enforced for any client. */
  get limitsAnyClient(): boolean {
    return this.#state.isOn || this.#limitedClients.size > 0;
  }

  /** The names of the frozen databases, sorted. */
  get frozen(): string[] {
    return [...this.#frozenKeys].map(key => decodeUtf8(keyToBytes(key)));
  }

  isFrozen(key: string): boolean {
    return this.#frozenKeys.has(key);
  }

  /** Like `levelOf`, but a frozen database can only be read. */
  sessionLevelOf(client: string, key: string): number {
    const level = this.levelOf(client, key);
    return this.isFrozen(key) && client !== NODE_IDENTITY ? Math.min(level, PERMISSION_LEVEL.read) : level;
  }

  /** Returns the error for a session whose level is too low for a write. */
  deniedError(key: string, right: 'write' | 'owner'): SqlError {
    if (!this.isFrozen(key)) return accessDenied(key, right);
    const name = JSON.stringify(decodeUtf8(keyToBytes(key)));
    return new SqlError(SQLITE_READONLY_FROZEN, `the database ${name} is frozen, and rejects all writes`);
  }

  /** Returns the error for a client that may not replace the contents of a database, or undefined. */
  replacementRejection(client: string, key: string): SqlError | undefined {
    return this.refusal(client, key, 'owner') ?? (this.isFrozen(key) ? this.deniedError(key, 'owner') : undefined);
  }

  /** Returns a client's `PERMISSION_LEVEL` on a database. `key` is the database name as a byte string. */
  levelOf(client: string, key: string): number {
    if (client === NODE_IDENTITY) return PERMISSION_LEVEL.admin;
    if (this.#isLockedOut(client)) return PERMISSION_LEVEL.none;
    const level = this.#isLimited(client)
      ? Math.max(this.#grantedLevel(client, key), this.#grantedLevel(EVERYBODY, key))
      : PERMISSION_LEVEL.admin;
    if (level < PERMISSION_LEVEL.owner && key.startsWith(FILES_PREFIX)) return PERMISSION_LEVEL.none;
    if (!isSystemDatabase(key)) return level;
    return level === PERMISSION_LEVEL.admin ? PERMISSION_LEVEL.read : PERMISSION_LEVEL.none;
  }

  #isLimited(client: string): boolean {
    return this.#state.isOn ? client !== MEMBER_IDENTITY : this.#limitedClients.has(client);
  }

  #isLockedOut(client: string): boolean {
    return client === UNVERIFIED_IDENTITY && this.#state.isOn;
  }

  #grantedLevel(client: string, key: string): number {
    const levels = this.#levels.get(client);
    return levels === undefined ? PERMISSION_LEVEL.none : Math.max(levels.get(key) ?? 0, levels.get('') ?? 0);
  }

  /** Returns the log index of the oldest grant that gives a client a permission: 0 if it is unknown, Infinity without a grant. */
  grantIndexOf(client: string, key: string, right: HistoryPermission): number {
    const needed = key.startsWith(FILES_PREFIX) ? 'owner' : right;
    const indexOf = (holder: string, scope: string): number =>
      (this.#levels.get(holder)?.get(scope) ?? 0) < PERMISSION_LEVEL[needed]
        ? Infinity
        : (this.#grantIndexes.get(grantId(holder, scope))?.[needed] ?? 0);
    return Math.min(indexOf(client, key), indexOf(client, ''), indexOf(EVERYBODY, key), indexOf(EVERYBODY, ''));
  }

  /** Returns the error for a client that lacks a permission on a database, or undefined. */
  refusal(client: string, key: string, right: PermissionLevel): SqlError | undefined {
    if (this.levelOf(client, key) >= PERMISSION_LEVEL[right]) return undefined;
    return this.#isLockedOut(client) ? new SqlError(SQLITE_PERM, FAILURES.noMemberCa.text) : accessDenied(key, right);
  }

  /** Throws SqlError if the client lacks a permission on a database. */
  check(client: string, key: string, right: PermissionLevel): void {
    const rejection = this.refusal(client, key, right);
    if (rejection !== undefined) throw rejection;
  }

  /**
   * Returns the error for a request without an open database. It is "access denied" if the server closed `lastOpened`
   * because the client lost read permission, and otherwise "no database opened".
   */
  closedDatabaseError(client: string, lastOpened: string | undefined): SqlError {
    return (lastOpened === undefined ? undefined : this.refusal(client, lastOpened, 'read')) ?? noDatabaseError();
  }

  /** Returns a string that changes whenever the client's permissions change. */
  fingerprintOf(client: string): string {
    if (!this.#isLimited(client)) return '';
    let fingerprint = this.#fingerprints.get(client);
    if (fingerprint === undefined) {
      fingerprint = JSON.stringify([client, EVERYBODY].map(one => [...(this.#levels.get(one) ?? [])]));
      this.#fingerprints.set(client, fingerprint);
    }
    return fingerprint;
  }

  mayAdminister(client: string): boolean {
    return this.levelOf(client, '') >= PERMISSION_LEVEL.admin;
  }

  /** Reads the grants again, and updates all sessions. Must be called after each commit of the database with the grants. */
  reload(): void {
    const database = this.#database;
    const error = database.read(() => {
      this.quotas.rules = readQuotas(database);
      this.erasures.reload();
      this.suspended.reload();
      this.#frozenKeys = readFrozen(database);
      this.#grantIndexes = readGrantIndexes(database);
      const state = database.isEmpty ? NOT_ENFORCED : readGrants(database);
      if (state !== this.#state) this.#setState(state);
    });
    if (error instanceof SqlError) {
      this.#engine.logError('the rights of clients cannot be read: only members may do anything', error);
      this.#setState(MEMBERS_ONLY);
    }
  }

  #setState(state: PermissionState): void {
    this.#state = state;
    this.#limitedClients = new Set(state.limited);
    this.#levels = new Map();
    this.#fingerprints.clear();
    for (const { client, database, right } of state.grants) {
      const levels = this.#levels.get(client) ?? new Map<string, number>();
      levels.set(bytesToKey(encodeUtf8(database)), PERMISSION_LEVEL[right]);
      this.#levels.set(client, levels);
    }
    for (const { sessions } of this.#engine.databases.values()) {
      for (const session of sessions) session.permissionsChanged();
    }
  }
}

/** Reads the grants and the enforcement flag from the permissions database. Throws SqlError. */
function readGrants(database: SystemDatabase): PermissionState {
  const isOn = database.rowsOf('enforced', '1').length > 0;
  const rows = database.rowsOf('grants', 'client, name, database, level', 'name, client, database');
  return {
    isOn,
    limited: database.rowsOf('limited', 'client', 'client').flat(),
    grants: rows.flatMap(([client, name, database, text]) => {
      const right = PERMISSIONS.find(known => known === text);
      return right === undefined ? [] : [{ client: client!, name: name!, database: database!, right }];
    }),
  };
}

/** Reads the keys of the frozen databases. Throws SqlError. */
function readFrozen(database: SystemDatabase): Set<string> {
  const names = database.rowsOf('frozen', 'database', 'database');
  return new Set(names.map(([name]) => bytesToKey(encodeUtf8(name!))));
}
