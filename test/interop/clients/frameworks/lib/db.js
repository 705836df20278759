import { createClient } from 'dqlite-node/client';

export const db = (globalThis.dqlite ??= createClient({ servers: [process.env.DQLITE_SERVERS], database: 'app.db' }));
