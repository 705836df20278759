/** Writes log lines in logfmt to stderr. */

import { writeSync } from 'node:fs';
import { isatty } from 'node:tty';
import { isMainThread } from 'node:worker_threads';
import { isError } from '../lib/errors.ts';
import { toJson } from '../lib/json.ts';
import { escapeControls } from '../lib/terminal-text.ts';
import type { Logger } from './types.ts';

export const LOG_LEVELS = ['debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

/** Creates a logger from a function that returns the method for each level. */
export function createLogger(method: (level: keyof Logger) => Logger[keyof Logger]): Logger {
  return {
    debug: method('debug'),
    info: method('info'),
    warn: method('warn'),
    error: method('error'),
    fatal: method('fatal'),
  };
}

/** Creates a logger. `name` is added to each line, to identify a node that is embedded in an application. */
export function stderrLogger(level: LogLevel, name?: string): Logger {
  const minLevel = LOG_LEVELS.indexOf(level);
  const method = (own: LogLevel): ((fields: object, message: string) => void) => {
    if (LOG_LEVELS.indexOf(own) < minLevel) return () => {};
    return (fields, message) => {
      let line = `time=${new Date().toISOString()} level=${own}${name === undefined ? '' : ` name=${name}`} msg=${quoteIfNeeded(message)}`;
      for (const [key, value] of Object.entries(fields)) {
        if (value !== undefined && key !== 'err') line += ` ${key}=${quoteIfNeeded(formatValue(value))}`;
      }
      writeLine(isatty(2) ? escapeControls(line) : line);
    };
  };
  return createLogger(method);
}

/** Returns a logger that repeats an Error in the field `error` as `err`, the only field in which pino serializes errors. */
export function withErrField(logger: Logger): Logger {
  const method =
    (level: keyof Logger) =>
    (fields: { readonly error?: unknown }, message: string): void =>
      logger[level](isError(fields.error) ? { ...fields, err: fields.error } : fields, message);
  return createLogger(method);
}

/** Writes a line to stderr. Unlike `process.stderr.write`, this does not crash the process if stderr is a closed pipe. */
function writeLine(line: string): void {
  let rest = Buffer.from(`${line}\n`);
  try {
    // Bypass `console` in a worker: it writes through the main thread, which the synchronous driver blocks.
    if (!isMainThread) rest = rest.subarray(writeSync(2, rest));
  } catch {
    // The pipe is full or closed. Fall back to `console` below.
  }
  if (rest.length > 0) console.error('%s', rest.toString().slice(0, -1));
}

function formatValue(value: unknown): string {
  if (isError(value)) return value.stack ?? value.message;
  if (typeof value === 'string') return value;
  return toJson(value) ?? '';
}

function quoteIfNeeded(text: string): string {
  return /^[\w.:/@+-]+$/.test(text) ? text : JSON.stringify(text);
}
