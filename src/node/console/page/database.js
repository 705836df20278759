/** The database that the Tables, SQL, History and Backup pages show, and its schema. */

import { banner, h } from './dom.js';
import { fetchJson } from './node.js';
import { compareNames, picker } from './picker.js';
import { readSchema } from './schema.js';

const RETRY_MS = 2000;

export let database;
/** The current schema request: `{ schema, isOutdated }`. `schema` is undefined until the node has responded. */
let schemaRequest;

export const databasePath = (route, name = database) => `${encodeURIComponent(name)}/${route}`;

export function chooseDatabase(name) {
  if (name !== database) [database, schemaRequest] = [name, undefined];
}

/** Selects the database in the link's parameters, if there is one. */
export function openDatabase(values) {
  if (values.has('database')) chooseDatabase(values.get('database'));
}

const isInternal = ({ name }) => name.startsWith('dqlite-node-');

/** Selects the first database if none is selected. If the selected one is missing, returns a notice instead of switching. */
export function requireDatabase(databases, page) {
  if (databases.length === 0) return banner('plain', 'No databases yet', 'The first write creates a database.');
  if (database === undefined) {
    chooseDatabase(databases.toSorted((a, b) => isInternal(a) - isInternal(b) || compareNames(a.name, b.name))[0].name);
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
export function currentSchema(page) {
  if (schemaRequest === undefined || schemaRequest.isOutdated) {
    const request = (schemaRequest = { schema: schemaRequest?.schema });
    void readSchema(databasePath('read')).then(
      schema => page.redraw((request.schema = schema)),
      () => setTimeout(() => page.redraw((request.isOutdated = true)), RETRY_MS),
    );
  }
  return schemaRequest.schema;
}

/** Makes the next `currentSchema` read the schema again. */
export function expireSchema() {
  if (schemaRequest !== undefined) schemaRequest.isOutdated = true;
}

/** The schema version that `checkSchema` saw last. */
let schemaVersion;

/** Reloads the schema if it has changed. This is cheap enough to call after every write. */
export async function checkSchema(page) {
  const answer = await fetchJson(databasePath('read'), { sql: 'PRAGMA schema_version' }).catch(() => undefined);
  if (answer === undefined || answer.rows[0][0] === schemaVersion) return;
  [[schemaVersion]] = answer.rows;
  page.redraw(expireSchema());
}

export const databasePicker = (databases, page) =>
  picker({ databases, chosen: database, choose: name => page.redraw(chooseDatabase(name)) });
