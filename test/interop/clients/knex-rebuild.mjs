/** A knex migration that rebuilds the table `event`. Usage: node knex-rebuild.mjs sqlite3|better-sqlite3, with the node in the environment */

import { createRequire } from 'node:module';

const require = createRequire(import.meta.url);
const dialect = process.argv[2];
const driver = require(
  dialect === 'sqlite3' ? '../../../dist/lib/drivers/sync/sqlite3/index.js' : '../../../dist/lib/drivers/sync/index.js',
);

class Client extends require(`knex/lib/dialects/${dialect}`) {
  _driver() {
    return driver;
  }
}
const db = require('knex')({ client: Client, connection: { filename: 'rebuild.db' }, useNullAsDefault: true });
// SQLite cannot alter a column, so knex copies all rows to a new table.
const up = ({ schema }) => schema.alterTable('event', table => table.text('body').notNullable().alter());
const migrationSource = {
  getMigrations: async () => ['require a body'],
  getMigrationName: name => name,
  getMigration: () => ({ up, down() {} }),
};
await db.migrate.latest({ migrationSource });
await db.destroy();
