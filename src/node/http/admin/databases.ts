/** Lists the databases that a client may read. */

import type { Engine } from '../../../core/engine/index.ts';
import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { sendText, type Exchange } from '../exchange.ts';
import { sendable } from '../statement.ts';

export async function handleDatabases(exchange: Exchange, engine: Engine): Promise<void> {
  await new Promise<void>(resolve => engine.whenCurrent(resolve));
  const readable = engine.readableBy(exchange.user).map(({ name, bytes }) => ({ name: decodeUtf8(name), bytes }));
  await sendable(engine);
  sendText(exchange, 200, JSON.stringify(readable), 'application/json');
}
