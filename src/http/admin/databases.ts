/** Lists the databases that a client may read. */

import type { Engine } from '../../engine/index.ts';
import { decodeUtf8 } from '../../lib/bytes.ts';
import { sendText, type Exchange } from '../exchange.ts';
import { sendable } from '../statement.ts';

export async function answerDatabases(exchange: Exchange, engine: Engine): Promise<void> {
  const readable = [...engine.databases.values()]
    .filter(({ key }) => engine.rights.refusal(exchange.user, key, 'read') === undefined)
    .map(({ name, committedBytes }) => ({ name: decodeUtf8(name), bytes: committedBytes }))
    .filter(({ bytes }) => bytes > 0);
  await sendable(engine);
  sendText(exchange, 200, JSON.stringify(readable), 'application/json');
}
