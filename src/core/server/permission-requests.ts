/**
 * Handles RIGHTS: lists and changes the permissions and the frozen databases (wire spec section 3.21; design rules,
 * "Permissions" and "Frozen databases").
 */

import { PERMISSIONS_DATABASE } from '../../base/lib/internal-databases.ts';
import {
  bytesToKey,
  runFreezeCommand,
  changePermissions,
  changeQuota,
  parseQuotaChange,
  type QuotaChange,
  EVERYBODY,
  FREEZE_KINDS,
  limitsClient,
  MEMBER_IDENTITY,
  nameError,
  PERMISSIONS,
  SqlError,
  type Engine,
  type FreezeChange,
  type Permissions,
  type PermissionGrant,
  type PermissionChange,
  type PermissionState,
} from '../engine/index.ts';
import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { SQLITE_ERROR, SQLITE_PERM } from '../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../protocol/wire/index.ts';
import type { RequestFailure, GatewayNode } from './gateway-node.ts';

const CLIENT_ID_PATTERN = /^(?:(?:key|token):[0-9a-f]{64}|shared|everybody)$/;
const MAX_NAME_LENGTH = 100;
/** The maximum number of grants across all clients. It is limited because each change rereads every grant. */
const MAX_GRANTS = 10_000;

/**
 * Applies the JSON change in `text`, unless `text` is empty. `finished` receives the permissions as JSON, or an error. The
 * caller must check that `user` is an administrator.
 */
export function handlePermissions(
  text: string,
  node: Pick<
    GatewayNode,
    | 'engine'
    | 'appliedIndex'
    | 'erasureRequests'
    | 'permissionObstacles'
    | 'grantObstacles'
    | 'freezeObstacle'
    | 'quotaObstacle'
  >,
  user: string,
  finished: (answer: string | RequestFailure) => void,
): void {
  const { engine } = node;
  const { permissions } = engine;
  const list = (): void =>
    finished(
      JSON.stringify({
        ...permissions.state,
        entry: node.appliedIndex(),
        frozen: permissions.frozen,
        quotas: permissions.quotas.rules,
      }),
    );
  const changed = (error: RequestFailure | undefined): void => (error === undefined ? list() : finished(error));
  if (text === '') return list();
  let parsed: PermissionChange | FreezeChange | QuotaChange;
  try {
    const fields = (JSON.parse(text) ?? {}) as Record<string, unknown>;
    if (fields['kind'] === 'erase') return handleErasure(fields, node.erasureRequests, finished);
    if (fields['kind'] === 'restoreGrants') return restoreGrants(fields, engine, finished);
    parsed = parseFreezeChange(fields) ?? parseQuotaChange(fields) ?? parsePermissionChange(fields);
  } catch (error) {
    return finished({ code: SQLITE_ERROR, message: FAILURES.invalidPermissionChange.text(messageOf(error)) });
  }
  if ('frozen' in parsed) return runFreezeCommand(engine, parsed, node.freezeObstacle?.(), changed);
  if ('pattern' in parsed) return changeQuota(engine, parsed, node.quotaObstacle?.(), changed);
  const change = parsed;
  const apply = (): void => {
    const rejection = permissionChangeError(change, permissions, user);
    if (rejection !== undefined) return finished(rejection);
    return changePermissions(engine, withExistingName(change, permissions.state), changed);
  };
  const isEnabling = change.kind === 'enforce' && change.isOn && !permissions.state.isOn;
  const obstacles = isEnabling
    ? node.permissionObstacles()
    : limitsCertificate(change, permissions.state) && node.grantObstacles?.();
  if (!obstacles) return apply();
  obstacles.then(
    ([obstacle]) => {
      if (obstacle === undefined) apply();
      else finished({ code: SQLITE_ERROR, message: `permissions would not protect the databases: ${obstacle}` });
    },
    (error: unknown) => finished({ code: SQLITE_ERROR, message: messageOf(error) }),
  );
}

/** Whether a grant takes full access from a certificate. An `admin` grant takes nothing, and prepares `permissions on`. */
const limitsCertificate = (change: PermissionChange, state: PermissionState): boolean =>
  change.kind === 'grant' &&
  change.client.startsWith('key:') &&
  change.right !== 'admin' &&
  !state.limited.includes(change.client) &&
  limitsClient(change, state);

/** Parses a freeze change, or returns undefined for other kinds of changes. Throws an Error if the database name is invalid. */
function parseFreezeChange({ kind, frozen }: Record<string, unknown>): FreezeChange | undefined {
  const known = FREEZE_KINDS.find(each => each === kind);
  if (known === undefined) return undefined;
  return { kind: known, frozen: parseDatabaseName(frozen) };
}

function parseDatabaseName(name: unknown): string {
  if (typeof name !== 'string' || /\0/.test(name)) throw new Error('invalid database name');
  const problem = nameError(encodeUtf8(name));
  if (problem !== undefined) throw new Error(problem);
  return name;
}

/** Starts an erasure. Throws an Error if the request is invalid. */
function handleErasure(
  { database, notBefore }: Record<string, unknown>,
  requests: GatewayNode['erasureRequests'],
  finished: (answer: string | RequestFailure) => void,
): void {
  if (requests === undefined) throw new Error('a restore point cannot be erased');
  if (typeof notBefore !== 'number') throw new Error('"notBefore" must be a log index');
  requests.erase(bytesToKey(encodeUtf8(parseDatabaseName(database))), notBefore).then(
    entry => finished(JSON.stringify({ entry })),
    (error: unknown) => finished(error instanceof SqlError ? error : { code: SQLITE_ERROR, message: messageOf(error) }),
  );
}

/** Restores the grants of a deleted database after an undo. Throws an Error if the request is invalid. */
function restoreGrants(
  { database: name, entry }: Record<string, unknown>,
  { grantSuspension, permissions }: Engine,
  finished: (answer: string | RequestFailure) => void,
): void {
  const database = parseDatabaseName(name);
  if (typeof entry !== 'number' || !Number.isSafeInteger(entry) || entry < 1)
    throw new Error('"entry" must be a log index');
  grantSuspension.restore(database, entry, error =>
    finished(error ?? JSON.stringify({ isComplete: !permissions.suspended.has({ database }) })),
  );
}

/** Parses a permission change. Throws an Error if it is invalid. */
function parsePermissionChange({
  kind,
  client,
  name = '',
  database,
  right,
  isOn,
}: Record<string, unknown>): PermissionChange {
  if (kind === 'enforce' && typeof isOn === 'boolean') return { kind, isOn };
  if (typeof client !== 'string' || !CLIENT_ID_PATTERN.test(client)) {
    throw new Error('the client must be "key:" or "token:" followed by 64 hexadecimal digits, "shared" or "everybody"');
  }
  if (database !== undefined && (typeof database !== 'string' || /\0/.test(database))) {
    throw new Error('invalid database name');
  }
  if (kind === 'revoke') return { kind, client, database };
  if (kind !== 'grant')
    throw new Error('the request must grant a permission, revoke one, or turn enforcement on or off');
  const known = PERMISSIONS.find(each => each === right);
  if (known === undefined) throw new Error(`the permission must be one of ${PERMISSIONS.join(', ')}`);
  if (typeof name !== 'string' || name.length > MAX_NAME_LENGTH || /\p{Cc}/u.test(name)) {
    throw new Error(`a client name can have at most ${MAX_NAME_LENGTH} characters`);
  }
  const problem = database === undefined || database === '' ? undefined : nameError(encodeUtf8(database));
  if (problem !== undefined) throw new Error(problem);
  if (database === PERMISSIONS_DATABASE)
    throw new Error('this database stores the permissions: only administrators can access it');
  if (known === 'admin' && (database ?? '') !== '')
    throw new Error('the "admin" permission applies to the whole cluster, not to one database');
  return { kind, client, name, database: database ?? '', right: known };
}

/** Fills in the client's existing name if the change is a grant without a name. */
function withExistingName(change: PermissionChange, { grants }: PermissionState): PermissionChange {
  if (change.kind !== 'grant' || change.name !== '') return change;
  const named = grants.find(({ client, name }) => client === change.client && name !== '');
  return named === undefined ? change : { ...change, name: named.name };
}

function permissionChangeError(
  change: PermissionChange,
  { state, suspended }: Permissions,
  user: string,
): RequestFailure | undefined {
  const { isOn, limited, grants } = state;
  const next = grantsAfter(grants, change);
  if (change.kind === 'revoke' && next.length === grants.length && !suspended.has(change)) {
    return { code: SQLITE_ERROR, message: 'the specified client does not have that permission: nothing was changed' };
  }
  if (next.length > MAX_GRANTS)
    return { code: SQLITE_ERROR, message: `at most ${MAX_GRANTS} permissions can be granted` };
  const willBeLimited =
    change.kind === 'enforce'
      ? change.isOn
      : isOn || limited.includes(user) || (change.client === user && limitsClient(change, state));
  const isAdministrator = next.some(
    ({ client, right }) => right === 'admin' && (client === user || client === EVERYBODY),
  );
  if (!willBeLimited || user === MEMBER_IDENTITY || isAdministrator) return undefined;
  return { code: SQLITE_PERM, message: FAILURES.needsAdmin.lockoutText };
}

function grantsAfter(grants: readonly PermissionGrant[], change: PermissionChange): readonly PermissionGrant[] {
  if (change.kind === 'enforce') return grants;
  const { client, database } = change;
  const others = grants.filter(
    grant => grant.client !== client || (database !== undefined && grant.database !== database),
  );
  return change.kind === 'grant' ? [...others, change] : others;
}
