/** The database that the Tables, SQL, History and Backup pages show, and its schema. */

import { mayReadAll } from './access.ts';
import { banner, h } from './dom.ts';
import { failureText, fetchJson } from './node.ts';
import { compareNames, picker } from './picker.ts';
import { readSchema, type Schema } from './schema.ts';
import type { ListedDatabase, QueryResponse } from './responses.ts';
import type { Page } from './section.ts';

const RETRY_MS = 2000;

/** Empty until a database is chosen. */
export let database = '';
/** The current schema request. `schema` is undefined until the node has responded. */
let schemaRequest: { schema: Schema | undefined; problem: string | undefined; isOutdated?: boolean } | undefined;

export const databasePath = (route: string, name = database): string => `${encodeURIComponent(name)}/${route}`;

export function chooseDatabase(name: string): void {
  if (name !== database) [database, schemaRequest] = [name, undefined];
}

/** Selects the database in the link's parameters, if there is one. */
export function openDatabase(values: URLSearchParams): void {
  if (values.has('database')) chooseDatabase(values.get('database')!);
}

/** Each response lists all databases, so a long list is polled less often. */
export const databasesPollMs = (databases: readonly unknown[] = []): number => Math.max(3000, databases.length);

const isInternal = ({ name }: ListedDatabase): number => Number(name.startsWith('dqlite-node-'));

export const noDatabasesBanner = (): HTMLElement =>
  mayReadAll()
    ? banner('plain', 'No databases yet', 'The first write creates a database.')
    : banner('warn', 'No access to any database', 'You have no permission to read any existing database.');

/** Selects the first database if none is selected. If the selected one is missing, returns a notice instead of switching. */
export function requireDatabase(databases: readonly ListedDatabase[], page: Page): HTMLElement | undefined {
  if (databases.length === 0) return noDatabasesBanner();
  if (database === '') {
    chooseDatabase(
      databases.toSorted((a, b) => isInternal(a) - isInternal(b) || compareNames(a.name, b.name))[0]!.name,
    );
  }
  if (databases.some(({ name }) => name === database)) return undefined;
  return h(
    'div.work',
    {},
    banner('warn', 'Database not found', `${database} does not exist, or you have no permission to read it.`),
    databasePicker(databases, page),
  );
}

/** Returns the tables and views by name, or undefined while they load for the first time. */
export function currentSchema(page: Page): Schema | undefined {
  if (schemaRequest === undefined || schemaRequest.isOutdated) {
    const request: typeof schemaRequest = (schemaRequest = {
      schema: schemaRequest?.schema,
      problem: schemaRequest?.problem,
    });
    void readSchema(databasePath('read')).then(
      schema => {
        [request.schema, request.problem] = [schema, undefined];
        page.redraw();
      },
      (error: unknown) => {
        request.problem = failureText(error);
        page.redraw();
        setTimeout(() => {
          request.isOutdated = true;
          page.redraw();
        }, RETRY_MS);
      },
    );
  }
  return schemaRequest.schema;
}

/** Explains why `currentSchema` has returned undefined. */
export const schemaPlaceholder = (): HTMLElement =>
  schemaRequest?.problem === undefined
    ? h('p.quiet.late', {}, 'Loading …')
    : h('p.problem', { role: 'alert' }, schemaRequest.problem);

/** Makes the next `currentSchema` read the schema again. */
export function expireSchema(): void {
  if (schemaRequest !== undefined) schemaRequest.isOutdated = true;
}

/** The schema version that `checkSchema` saw last. */
let schemaVersion: unknown;

/** Reloads the schema if it has changed. This is cheap enough to call after every write. */
export async function checkSchema(page: Page): Promise<void> {
  const answer = await fetchJson<QueryResponse>(databasePath('read'), { sql: 'PRAGMA schema_version' }).catch(
    () => undefined,
  );
  if (answer === undefined || answer.rows[0]![0] === schemaVersion) return;
  schemaVersion = answer.rows[0]![0];
  expireSchema();
  page.redraw();
}

export const databasePicker = (databases: readonly ListedDatabase[], page: Page): HTMLElement =>
  picker({
    databases,
    chosen: database,
    choose: name => {
      chooseDatabase(name!);
      page.redraw();
    },
  });
