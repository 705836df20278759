/** Reads lines from a terminal, with a history. */

import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import readline from 'node:readline';
import type { Completions } from './completion.ts';

const HISTORY_LINES = 1000;
/** The environment variable for the path of the history file. An empty value disables the history. */
const HISTORY_VARIABLE = 'DQLITE_NODE_HISTORY';

function historyFile(): string | undefined {
  const file = process.env[HISTORY_VARIABLE] ?? path.join(os.homedir(), '.dqlite_node_history');
  return file === '' ? undefined : file;
}

/** Returns the history of earlier sessions, oldest first. It is empty if the file cannot be read. */
function loadHistory(file: string | undefined): string[] {
  if (file === undefined) return [];
  try {
    const lines = readFileSync(file, 'utf8').split('\n').filter(Boolean);
    if (lines.length <= 2 * HISTORY_LINES) return lines;
    writeFileSync(file, `${lines.slice(-HISTORY_LINES).join('\n')}\n`, { mode: 0o600 });
    return lines.slice(-HISTORY_LINES);
  } catch {
    return [];
  }
}

export class LineEditor {
  readonly #readline: readline.Interface;
  readonly #historyFile = historyFile();
  readonly #pendingLines: string[] = [];
  #isClosed = false;
  #resolveLine: ((line: string | undefined) => void) | undefined = undefined;

  /** `interrupted` is called on Ctrl-C. `complete` is called on Tab, with the text before and after the cursor. */
  constructor(interrupted: () => void, complete: (before: string, after: string) => Promise<Completions>) {
    this.#readline = readline.createInterface({
      input: process.stdin,
      output: process.stdout,
      terminal: true,
      historySize: HISTORY_LINES,
      removeHistoryDuplicates: true,
      history: loadHistory(this.#historyFile).reverse(),
      completer: (before: string, done: (error: null, completions: Completions) => void) => {
        const after = this.#readline.line.slice(before.length);
        void complete(before, after).then(completions => done(null, completions));
      },
    });
    this.#readline.on('line', line => this.#onLine(line));
    this.#readline.on('close', () => {
      this.#isClosed = true;
      this.#deliver(undefined);
    });
    // Handle Ctrl-C here: readline keeps reading the terminal while a statement runs, so that the key arrives.
    this.#readline.on('SIGINT', interrupted);
  }

  /** Returns the next line; undefined at the end of the input. */
  readLine(prompt: string): Promise<string | undefined> {
    const typed = this.#pendingLines.shift();
    if (typed !== undefined || this.#isClosed) return Promise.resolve(typed);
    this.#readline.setPrompt(prompt);
    this.#readline.prompt();
    return new Promise(resolve => {
      this.#resolveLine = resolve;
    });
  }

  /** Discards the current line and any type-ahead. */
  clear(): void {
    this.#pendingLines.length = 0;
    this.#readline.write(null, { ctrl: true, name: 'e' });
    this.#readline.write(null, { ctrl: true, name: 'u' });
  }

  /** Resolves the pending `readLine` call with an empty string. */
  cancelReadLine(): void {
    this.#deliver('');
  }

  close(): void {
    this.#readline.close();
  }

  #onLine(line: string): void {
    if (this.#historyFile !== undefined && line.trim() !== '') {
      try {
        appendFileSync(this.#historyFile, `${line}\n`, { mode: 0o600 });
      } catch {
        // Ignore the error: the shell works without a history file.
      }
    }
    if (this.#resolveLine === undefined) this.#pendingLines.push(line);
    else this.#deliver(line);
  }

  #deliver(line: string | undefined): void {
    const resolve = this.#resolveLine;
    this.#resolveLine = undefined;
    resolve?.(line);
  }
}
