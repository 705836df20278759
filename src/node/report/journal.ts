/** A logger that keeps a node's latest messages for the console, using at most 300 KiB. */

import type { Clock, Logger } from '../../base/host/types.ts';
import { isError, messageOf } from '../../base/lib/errors.ts';
import { toJson } from '../../base/lib/json.ts';

const MAX_EVENTS = 200;
/** A message's fields are dropped if their JSON is longer than this. */
const MAX_FIELDS_LENGTH = 1500;

type Level = 'info' | 'warn' | 'error' | 'fatal';

interface JournalEvent {
  /** The time in milliseconds since 1970. It is also the event's id, so it is raised if needed to exceed the previous one. */
  readonly at: number;
  readonly level: Level;
  readonly message: string;
  /** The log fields, as JSON. */
  readonly fields: string;
}

/** An item in the JSON of `eventsAfter`. */
export type LoggedEvent = Omit<JournalEvent, 'fields'> & { readonly fields: Readonly<Record<string, unknown>> };

export class EventJournal implements Logger {
  readonly #logger: Logger;
  readonly #clock: Clock;
  readonly #events: JournalEvent[] = [];

  /** Passes all messages on to `logger`. */
  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger;
    this.#clock = clock;
  }

  debug(fields: object, message: string): void {
    this.#logger.debug(fields, message);
  }

  readonly info: Logger['info'] = this.#recording('info');
  readonly warn: Logger['warn'] = this.#recording('warn');
  readonly error: Logger['error'] = this.#recording('error');
  readonly fatal: Logger['fatal'] = this.#recording('fatal');

  #recording(level: Level): Logger[Level] {
    return (fields, message) => {
      this.record(level, fields, message);
      this.#logger[level](fields, message);
    };
  }

  /** Adds a message to the journal without passing it to the logger. */
  record(level: Level, fields: object, message: string): void {
    const known = Object.entries(fields).map(([name, value]) => [name, isError(value) ? messageOf(value) : value]);
    const text = toJson(Object.fromEntries(known));
    const at = Math.max(Math.floor(this.#clock.wallMs()), (this.#events.at(-1)?.at ?? 0) + 1);
    this.#events.push({ at, level, message, fields: text.length > MAX_FIELDS_LENGTH ? '{}' : text });
    if (this.#events.length > MAX_EVENTS) this.#events.shift();
  }

  /** Returns the events whose `at` is greater than `number`, as JSON. */
  eventsAfter(number: number): string {
    const later = this.#events.filter(({ at }) => at > number);
    const items = later.map(
      ({ at, level, message, fields }) =>
        `{"at":${at},"level":"${level}","message":${JSON.stringify(message)},"fields":${fields}}`,
    );
    return `[${items.join(',')}]`;
  }
}
