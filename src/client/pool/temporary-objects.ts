/**
 * Tracks a client's temporary objects, and rejects statements that need one on a connection that does not have it.
 * Without this check, SQLite would silently use a permanent table of the same name, or skip a trigger. An object that
 * was lost with its connection is tracked until the application recreates or drops it. When in doubt, the object stays tracked.
 */

import { quoteName } from '../../base/sql/quote.ts';
import type { StatementInfo } from '../../base/sql/statements.ts';
import { ParsedSql } from '../parsing/parsed-sql.ts';
import { poolHazardError, TEMPORARY_HINT } from '../parsing/connection-state.ts';
import { objectUses, type ObjectUse, type ObjectName } from '../parsing/object-use.ts';

/** The parts of a session that this class uses. */
export interface TempObjectOwner {
  readonly isBroken: boolean;
  /** The temporary objects that were created on this connection. */
  readonly createdTempObjects: readonly ObjectName[];
  readonly replacesLostConnection: boolean;
  readonly isReserved: boolean;
  readonly inTransaction: boolean;
}

interface TempObject extends ObjectName {
  readonly connection: TempObjectOwner;
  isReported?: boolean;
}

/** A statement or script that is about to be sent. */
interface TrackedStatement {
  /** The SQL to send. A DROP of a lost temporary object is rewritten, so that it cannot drop a permanent object. */
  readonly plan: ParsedSql;
  /** Reports whether the statement succeeded. Must be called when it has finished. */
  readonly end: (isSuccess: boolean) => void;
}

/** An undo record for the object with this key. `previous` is undefined if the statement created the object. */
interface UndoRecord {
  readonly key: string;
  readonly previous: TempObject | undefined;
}

/** A transaction or a savepoint. */
interface UndoScope {
  /** The savepoint name, or undefined for a transaction opened with BEGIN. */
  readonly name: string | undefined;
  readonly changes: UndoRecord[];
}

/** Returns an object's key. Triggers have a separate namespace from tables, views and indexes. */
const keyOf = ({ type, name }: ObjectName): string => `${type === 'trigger' ? type : 'table'} ${name}`;

const changesOf = (levels: readonly UndoScope[]): UndoRecord[] => levels.flatMap(({ changes }) => changes);

export class TemporaryObjects {
  #ownerConnection: TempObjectOwner | undefined = undefined;
  #objects = new Map<string, TempObject>();
  readonly #transactions = new Map<TempObjectOwner, UndoScope[]>();
  readonly #objectUseCache = new WeakMap<ParsedSql, readonly ObjectUse[]>();
  readonly #hasOneConnection: boolean;

  constructor(maxConnections: number) {
    this.#hasOneConnection = maxConnections === 1;
  }

  /** The connection that holds the temporary objects. Objects that were created on any other connection count as lost. */
  get ownerConnection(): TempObjectOwner | undefined {
    if (this.#ownerConnection?.isBroken === true) this.#ownerConnection = undefined;
    return this.#ownerConnection;
  }

  /** Whether any temporary objects are tracked, including lost ones. */
  get hasAny(): boolean {
    return this.#objects.size > 0;
  }

  /** Makes this the `ownerConnection`. `objects` are the temporary objects that already exist on it. */
  adopt(connection: TempObjectOwner, objects: readonly ObjectName[] = []): void {
    this.#ownerConnection = connection;
    for (const object of objects) {
      if (!this.#objects.has(keyOf(object))) this.#objects.set(keyOf(object), { ...object, connection });
    }
  }

  /** Whether the caller must call `trackStatement` before it sends this statement. */
  needsTracking(connection: TempObjectOwner, { stateUse }: ParsedSql): boolean {
    return (
      this.hasAny || this.#transactions.size > 0 || (stateUse.created.length > 0 && this.#tracksObjectsOn(connection))
    );
  }

  /** Whether temporary objects created on this connection are meant for later calls, and so must be tracked. */
  #tracksObjectsOn(connection: TempObjectOwner): boolean {
    return (
      connection.replacesLostConnection ||
      (!connection.isReserved && (this.#hasOneConnection || connection === this.ownerConnection))
    );
  }

  /** Starts tracking a statement. Throws DqliteError USAGE if it needs an object that the connection does not have. */
  trackStatement(connection: TempObjectOwner, plan: ParsedSql): TrackedStatement {
    if (plan.stateUse.created.length > 0 && this.#tracksObjectsOn(connection)) this.adopt(connection);
    for (const [other, levels] of this.#transactions) {
      if (!other.isBroken) continue;
      this.#undo(changesOf(levels), false);
      this.#transactions.delete(other);
    }
    const uses = this.#objectUseCache.get(plan) ?? objectUses(plan.sql);
    this.#objectUseCache.set(plan, uses);
    // Record the changes before the statement runs, because the next statement may be sent before this one has finished.
    const objects = plan.altersConnection ? new Map(this.#objects) : this.#objects;
    let sql = '';
    let copied = 0;
    const changes = uses.map((use, i) => {
      const { dropped } = use;
      const target = dropped && objects.get(keyOf(dropped));
      const isLostTarget =
        target !== undefined && target.type === dropped!.type && target.connection !== this.ownerConnection;
      if (isLostTarget) {
        sql += `${plan.sql.slice(copied, dropped!.start)} IF EXISTS temp.${quoteName(target.name)}`;
        copied = dropped!.end;
      } else this.#checkObjectUse(objects, connection, plan, use, plan.statements[i]!);
      return this.#applyObjectUse(objects, connection, use);
    });
    this.#objects = objects;
    return {
      plan: copied === 0 ? plan : new ParsedSql(sql + plan.sql.slice(copied), { isAtomic: plan.isAtomic }),
      end: isSuccess => {
        if (!isSuccess) return this.#undo(changes.flat(), plan.isAtomic && !connection.isBroken);
        for (const [i, use] of uses.entries()) this.#onStatementDone(connection, plan.statements[i]!, use, changes[i]!);
      },
    };
  }

  #checkObjectUse(
    objects: Map<string, TempObject>,
    connection: TempObjectOwner,
    plan: ParsedSql,
    use: ObjectUse,
    text: StatementInfo,
  ): void {
    const { created } = plan.stateUse;
    const isChange = text.kind === 'change';
    for (const object of objects.values()) {
      const { type, name, table, isReported } = object;
      const isTrigger = type === 'trigger';
      if (isTrigger ? !isChange : !use.tables.includes(name)) continue;
      if (object.connection === connection) continue;
      if (object.connection === this.ownerConnection) {
        if (connection.createdTempObjects.length > 0 || created.length > 0) continue;
        const message = `the temporary object ${name} belongs to a single connection, but calls share a connection pool`;
        throw poolHazardError({ message, hint: TEMPORARY_HINT }, plan.sql);
      }
      // A lost trigger fails one write to any table, which could cascade to it. After that, only writes to its table fail.
      if (isTrigger && isReported === true && use.writtenTable !== table) continue;
      if (!isTrigger && use.created?.name === name) continue;
      // Allow the use if this script recreates the object. A script may write before it creates a trigger, and may create
      // views and triggers before their tables.
      const isDeferred =
        use.created?.type === 'view' || (use.created?.type === 'trigger' && use.created.table !== name);
      if ((isTrigger || isDeferred) && created.some(other => keyOf(other) === keyOf(object))) continue;
      for (const other of objects.values()) other.isReported ||= isChange && other.connection !== this.ownerConnection;
      const message = `the temporary object ${name} was lost with its connection`;
      const hint = `create it again, or run DROP ${type.toUpperCase()} IF EXISTS temp.${quoteName(name)}`;
      throw poolHazardError({ message, hint }, plan.sql);
    }
  }

  /** Updates `objects` with the effects of a statement, and returns the undo records. */
  #applyObjectUse(objects: Map<string, TempObject>, connection: TempObjectOwner, use: ObjectUse): UndoRecord[] {
    const { created, dropped, renamedTo, tables } = use;
    const { ownerConnection } = this;
    const removed: TempObject[] = [];
    const added: TempObject[] = [];
    const known = created && objects.get(keyOf(created));
    const isRecreated = known !== undefined && known.connection !== ownerConnection && known.connection !== connection;
    for (const object of objects.values()) {
      if (object.connection === ownerConnection && connection !== ownerConnection) continue;
      if (dropped !== undefined) {
        const isAttached = object.table === dropped.name && (dropped.type === 'table' || dropped.type === 'view');
        if (isAttached || (object.type === dropped.type && object.name === dropped.name)) removed.push(object);
      } else if (renamedTo !== undefined && (object.table ?? object.name) === tables[0]) {
        removed.push(object);
        added.push({ ...object, [object.table === undefined ? 'name' : 'table']: renamedTo });
      } else if (isRecreated && known.type !== 'trigger' && object.table === known.name) {
        // Detach the lost triggers from the recreated table, which the application may fill before it recreates them.
        added.push({ ...object, table: undefined });
      }
    }
    // If the same script has just dropped a tracked object of this name, track the new object too.
    const isNew =
      known === undefined &&
      created !== undefined &&
      (this.#tracksObjectsOn(connection) || this.#objects.has(keyOf(created)));
    if (isNew || isRecreated) {
      if (ownerConnection === undefined) this.adopt(connection);
      added.push({ ...created!, connection });
    }
    const changes = [...removed, ...added].map(keyOf).map(key => ({ key, previous: objects.get(key) }));
    for (const object of removed) objects.delete(keyOf(object));
    for (const object of added) objects.set(keyOf(object), object);
    return changes;
  }

  /** Tracks the connection's transaction and savepoints, because a rollback also undoes changes to temporary objects. */
  #onStatementDone(
    connection: TempObjectOwner,
    { kind }: StatementInfo,
    { lastToken }: ObjectUse,
    changes: readonly UndoRecord[],
  ): void {
    // A transaction may have begun before the first object was created.
    const levels =
      this.#transactions.get(connection) ?? (connection.inTransaction ? [{ name: undefined, changes: [] }] : []);
    const named = levels.findLastIndex(({ name }) => name === lastToken);
    // If BEGIN succeeds while a transaction is still tracked, an error must have ended that transaction. Changes made
    // after the error were not rolled back, so the undo is uncertain.
    if (kind === 'begin' || kind === 'rollback') this.#undo(changesOf(levels.splice(0)), kind === 'rollback');
    else if (kind === 'commit') levels.length = 0;
    else if (kind === 'rollbackTo' && named !== -1) this.#undo(changesOf(levels.splice(named)), true);
    else if (kind === 'release' && named !== -1) changes = changesOf(levels.splice(named));
    levels.at(-1)?.changes.push(...changes);
    if (kind === 'begin') levels.push({ name: undefined, changes: [] });
    else if (kind === 'savepoint' || kind === 'rollbackTo') levels.push({ name: lastToken, changes: [] });
    if (levels.length === 0) this.#transactions.delete(connection);
    else this.#transactions.set(connection, levels);
  }

  /** Reverts the tracked changes of a transaction that an error has ended. Call this when the connection is found idle. */
  transactionEnded(connection: TempObjectOwner): void {
    this.#undo(changesOf(this.#transactions.get(connection) ?? []), false);
    this.#transactions.delete(connection);
  }

  /** Reverts tracked changes. A created object stays tracked unless `isCertain` says that SQLite rolled back its creation. */
  #undo(changes: readonly UndoRecord[], isCertain: boolean): void {
    for (const { key, previous } of changes.toReversed()) {
      if (previous !== undefined) this.#objects.set(key, previous);
      else if (isCertain) this.#objects.delete(key);
    }
  }
}
