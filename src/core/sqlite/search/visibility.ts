/** The search functions and locale collations of one SQLite instance, and which of them SQLite can see. Each is installed on first use. */

import { SQLITE_OK } from '../../../base/lib/sqlite-codes.ts';
import { SqlError } from '../error.ts';
import { HiddenCollation, HiddenFunction } from '../internals/definitions.ts';
import type { WasmInstance } from '../internals/instance.ts';
import type { Pointer } from '../internals/wasm.ts';
import { SEARCH_FUNCTIONS } from './catalog.ts';
import { Collations } from './collations.ts';
import { localeOf, type Locale } from './locales.ts';
import { withHeapCopy, type FunctionHost } from './sql-function.ts';

const UTF8 = 1;

/** A function or collation that a statement needs. `kind` is SQLite's word for it. */
export type SearchFeature =
  | { readonly kind: 'function'; readonly name: string; readonly entry: HiddenFunction; readonly locale?: undefined }
  | {
      readonly kind: 'collation sequence';
      readonly name: string;
      readonly entry: HiddenCollation;
      readonly locale: Locale;
    };

export const NO_FEATURES: readonly SearchFeature[] = [];

export class SearchVisibility implements FunctionHost {
  readonly instance: WasmInstance;
  readonly mayContinue: () => boolean;
  readonly #functions = new Map<string, SearchFeature>();
  #collations: Collations | undefined = undefined;
  #compareCallback: Pointer | undefined = undefined;
  #visible = NO_FEATURES;

  constructor(instance: WasmInstance, mayContinue: () => boolean = () => true) {
    this.instance = instance;
    this.mayContinue = mayContinue;
  }

  get isEmpty(): boolean {
    return this.#visible.length === 0;
  }

  /** Runs `work` while SQLite sees exactly these features. Calls can nest, because a user function can run statements. */
  withOnly<T>(features: readonly SearchFeature[], work: () => T): T {
    const previous = this.#visible;
    if (features === previous) return work();
    this.#setVisible(features);
    try {
      return work();
    } finally {
      this.#setVisible(previous);
    }
  }

  #setVisible(features: readonly SearchFeature[]): void {
    for (let i = this.#visible.length - 1; i >= 0; i--) this.#visible[i]!.entry.hide();
    for (const { entry } of features) entry.show();
    this.#visible = features;
  }

  trimCollations(): void {
    this.#collations?.trim();
  }

  functionNamed(name: string): SearchFeature | undefined {
    const definition = SEARCH_FUNCTIONS.get(name);
    if (definition !== undefined && !this.#functions.has(name)) {
      const entry = new HiddenFunction(this.instance, name, definition.argumentCount, definition.install(this));
      this.#functions.set(name, { kind: 'function', name, entry });
    }
    return this.#functions.get(name);
  }

  /** Nothing may be visible. Throws SqlError if there is no memory. */
  collationNamed(db: Pointer, name: string): SearchFeature | undefined {
    const { instance } = this;
    const locale = localeOf(name);
    if (locale === undefined) return undefined;
    this.#collations ??= new Collations(instance, id => this.#visible.find(({ locale }) => locale?.id === id)!.locale!);
    const callback = (this.#compareCallback ??= instance.installFunction(this.#collations.compare));
    const code = withHeapCopy(instance, name, text =>
      instance.exports.sqlite3_create_collation(db, text, UTF8, 0, callback),
    );
    if (code !== SQLITE_OK) throw new SqlError(code, 'out of memory');
    return { kind: 'collation sequence', name, entry: new HiddenCollation(instance, db, callback, locale.id), locale };
  }
}
