/** Sends writes with an `Idempotency-Key` to any node, some of them with a key that belongs to a different request. */

import http from 'node:http';
import { text } from 'node:stream/consumers';
import { HttpService } from '../../../src/node/http/index.ts';
import { MemberAgent } from '../../../src/node/http/forwarding/member-agent.ts';
import { JsonSqlRunner } from '../../../src/node/http/plain/requests.ts';
import { DATABASE, type Instance, type Stage } from './instance.ts';
import { ADD_EFFECT, type OnceHistory, type Outcome } from './once-history.ts';

const PATIENCE_MS = 15_000;

/**
 * Simulated nodes have no HTTP port, so callers use the connections on which members forward requests. Until the result is
 * disposed, nodes treat the requests of callers as if they came from the port, and report each COMMIT to the stage.
 */
export function acceptHttpCallers(stage: Stage): Disposable {
  // oxlint-disable-next-line typescript/unbound-method -- they are called with their objects below
  const [serve, step] = [HttpService.prototype.serve, JsonSqlRunner.prototype.queryInTransaction];
  HttpService.prototype.serve = function (exchange) {
    const { headers } = exchange.request;
    const isForwarded = headers['x-caller'] === undefined;
    delete headers['x-caller'];
    return serve.call(this, { ...exchange, isForwarded });
  };
  JsonSqlRunner.prototype.queryInTransaction = function (statement, output) {
    if ((statement as { readonly sql?: string }).sql === 'COMMIT') stage.committing();
    return step.call(this, statement, output);
  };
  return {
    [Symbol.dispose]() {
      HttpService.prototype.serve = serve;
      JsonSqlRunner.prototype.queryInTransaction = step;
    },
  };
}

export async function callHttp(stage: Stage, instance: Instance, history: OnceHistory): Promise<void> {
  const { random, world } = stage;
  const agent = new MemberAgent(instance.host);
  while (!stage.isOver) {
    const call = history.begin(history.key(random), random.pick(['request A', 'request A', 'request B']));
    const [sql, args] = [ADD_EFFECT, [call.key, call.author]];
    const body = random.chance(0.5) ? JSON.stringify({ sql, args }) : JSON.stringify({ args, sql }, undefined, 1);
    const request = http.request({
      agent,
      host: random.pick(world.addresses),
      method: 'POST',
      path: `/${DATABASE}/query`,
      headers: { 'idempotency-key': call.key, 'x-caller': 'yes' },
      signal: instance.timeout(PATIENCE_MS),
    });
    call.outcome = await outcomeOf(request.end(body));
    stage.count(`HTTP: ${call.outcome.kind}`);
    await instance.sleep(random.float() * 1000);
  }
  agent.destroy();
}

async function outcomeOf(request: http.ClientRequest): Promise<Outcome> {
  let response: http.IncomingMessage;
  let body: string;
  try {
    response = await new Promise((resolve, reject) => request.on('response', resolve).on('error', reject));
    body = await text(response);
  } catch {
    return { kind: 'unknown' };
  }
  const { rows, code } = JSON.parse(body) as { readonly rows?: unknown[][]; readonly code?: string };
  if (response.statusCode === 200) return { kind: 'result', value: rows![0]![0], mustBeAuthor: true };
  if (response.statusCode === 422) return { kind: 'different' };
  return code === 'OUTCOME_UNKNOWN' ? { kind: 'unknown' } : { kind: 'failed', reason: body };
}
