/** The thread that serves the clients of a restore point (`restore-point-server.ts`). It blocks while pages are fetched. */

import { runnerMain } from '../../core/engine/index.ts';
import { StreamProxy, nodejsHost } from '../../base/host/index.ts';
import type { Clock, StreamMessage, ThreadMain, ThreadPort, Threads, Timer } from '../../base/host/index.ts';
import { PageChannel, type PageRequest } from './page-channel.ts';
import { QueryEngine, type QuerySetup } from './query-engine.ts';

export type ToQueryThread =
  | { readonly kind: 'begin'; readonly setup: QuerySetup; readonly directory: string }
  | { readonly kind: 'connect'; readonly stream: number }
  | StreamMessage;

export type FromQueryThread =
  | { readonly kind: 'ready' }
  /** The thread is idle after processing this many stream messages. */
  | { readonly kind: 'idle'; readonly messages: number }
  | PageRequest
  | StreamMessage;

const RUNNER_PROGRAM = { module: new URL('./query-runner-program.js', import.meta.url).href };

/**
 * Only this much of each wait for pages counts toward statement time limits, so a slow archive does not make statements
 * fail. A read that waits many times still moves to a runner thread, where it can be interrupted and delays no other client.
 */
const MAX_COUNTED_WAIT_MS = 0.5;

const IDLE_POLL_MS = 20;

export const main: ThreadMain = port => {
  const host = nodejsHost();
  let skippedMs = 0;
  const clock: Clock = {
    monotonicMs: () => host.clock.monotonicMs() - skippedMs,
    wallMs: () => host.clock.wallMs(),
    setTimer: (...timer) => host.clock.setTimer(...timer),
    defer: callback => host.clock.defer(callback),
  };
  const channel = new PageChannel(
    request => port.post(request),
    wait => {
      const startMs = host.clock.monotonicMs();
      wait();
      skippedMs += Math.max(0, host.clock.monotonicMs() - startMs - MAX_COUNTED_WAIT_MS);
    },
  );
  const streams = new Map<number, StreamProxy>();
  let engine: QueryEngine;
  let messages = 0;
  let poll: Timer | undefined;
  // Two polls in a row must find the engine idle, because responses are flushed in a later turn of the event loop.
  const reportIdle = (idleAt: number | undefined): void => {
    poll = host.clock.setTimer(IDLE_POLL_MS, () => {
      if (engine.isBusy) return reportIdle(undefined);
      if (idleAt !== messages) return reportIdle(messages);
      poll = undefined;
      port.post({ kind: 'idle', messages } satisfies FromQueryThread);
    });
  };
  return received => {
    const message = received as ToQueryThread;
    if (message.kind !== 'begin') {
      messages++;
      if (poll === undefined) reportIdle(undefined);
    }
    if (message.kind === 'begin') {
      // A rejection terminates the thread, and its parent reports the error.
      void QueryEngine.start({ ...host, clock }, message.setup, channel.sourceOf).then(started => {
        engine = started;
        engine.useThreads(runnerThreads(host.threads, port), message.directory);
        port.post({ kind: 'ready' } satisfies FromQueryThread);
      });
    } else if (message.kind === 'connect') {
      const stream = new StreamProxy(message.stream, 'this process', port, () => streams.delete(message.stream));
      streams.set(message.stream, stream);
      engine.accept(stream);
    } else streams.get(message.stream)?.received(message);
  };
};

/** Wraps `threads` so that read runners get their pages from the archive. Their page requests are forwarded to `parent`. */
function runnerThreads(threads: Threads, parent: ThreadPort): Threads {
  return {
    start: (program, handlers) =>
      threads.start(program.main === runnerMain ? RUNNER_PROGRAM : program, {
        received: message =>
          (message as { kind: string }).kind === 'pages' ? parent.post(message) : handlers.received(message),
        ended: error => handlers.ended(error),
      }),
  };
}
