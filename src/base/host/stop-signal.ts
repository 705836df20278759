/** Observes the signals that stop an application, without changing what they do. */

const STOP_SIGNALS: readonly (string | symbol)[] = ['SIGTERM', 'SIGINT'];

/**
 * Calls `callback` once, just before the application's own listener handles SIGTERM or SIGINT. A listener suppresses a signal's
 * default action, so this one is registered only while the application has another. It is also gone before the others run,
 * because signal-exit raises the signal again only if it finds no other listener. Returns a function that ends the observation.
 */
export function onHandledStopSignal(callback: () => void): () => void {
  const emitter: NodeJS.EventEmitter = process;
  const observer = (): void => {
    end();
    callback();
  };
  const observe = (signal: string | symbol): void => {
    if (!emitter.listeners(signal).includes(observer)) emitter.prependListener(signal, observer);
  };
  const onAdded = (event: string | symbol, listener: unknown): void => {
    if (STOP_SIGNALS.includes(event) && listener !== observer) observe(event);
  };
  const onRemoved = (event: string | symbol): void => {
    if (STOP_SIGNALS.includes(event) && emitter.listenerCount(event) === 1) emitter.off(event, observer);
  };
  const end = (): void => {
    emitter.off('newListener', onAdded).off('removeListener', onRemoved);
    for (const signal of STOP_SIGNALS) emitter.off(signal, observer);
  };
  for (const signal of STOP_SIGNALS) if (emitter.listenerCount(signal) > 0) observe(signal);
  emitter.on('newListener', onAdded).on('removeListener', onRemoved);
  return end;
}
