/** The database that the Tables, SQL and History pages show, and its schema. */

import { banner, h } from './dom.js';
import { ask } from './node.js';
import { readSchema } from './schema.js';
import { bytes } from './words.js';

const RETRY_MS = 2000;

export let database;
/** The current schema request: `{ schema, isOutdated }`. `schema` is undefined until the node has responded. */
let reading;

export const pathOf = (route, name = database) => `${encodeURIComponent(name)}/${route}`;

export function chooseDatabase(name) {
  if (name !== database) [database, reading] = [name, undefined];
}

/** Chooses the first database if the current one does not exist. Returns a notice if there is none. */
export function requireDatabase(databases) {
  if (databases.length === 0) return banner('plain', 'No databases yet', 'The first write creates a database.');
  if (!databases.some(({ name }) => name === database)) chooseDatabase(databases[0].name);
  return undefined;
}

/** Returns the tables and views by name, or undefined while they load for the first time. */
export function currentSchema(page) {
  if (reading === undefined || reading.isOutdated) {
    const own = (reading = { schema: reading?.schema });
    void readSchema(pathOf('read')).then(
      schema => page.redraw((own.schema = schema)),
      () => setTimeout(() => page.redraw((own.isOutdated = true)), RETRY_MS),
    );
  }
  return reading.schema;
}

/** Makes the next `currentSchema` read the schema again. */
export function expireSchema() {
  if (reading !== undefined) reading.isOutdated = true;
}

/** The schema version that `checkSchema` saw last. */
let version;

/** Reads the schema again if it has changed. This is cheap enough to call after every write. */
export async function checkSchema(page) {
  const answer = await ask(pathOf('read'), { sql: 'PRAGMA schema_version' }).catch(() => undefined);
  if (answer === undefined || answer.rows[0][0] === version) return;
  [[version]] = answer.rows;
  page.redraw(expireSchema());
}

export const databasePicker = (databases, page) =>
  h(
    'span.field',
    {},
    h('label', { for: 'database' }, 'Database'),
    h(
      'select',
      { id: 'database', onchange: event => page.redraw(chooseDatabase(event.target.value)) },
      ...databases.map(({ name, bytes: size }) =>
        h('option', { value: name, selected: name === database }, `${name} (${bytes(size)})`),
      ),
    ),
  );
