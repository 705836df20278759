/** What `main.ts` needs from a section of the console, and what it offers in return. */

import type { Child } from './dom.ts';
import type { LinkValues } from './link.ts';

export interface Page {
  /** Loads the section's data again. */
  refresh(): void;
  redraw(): void;
}

export interface Section<Data> {
  readonly name: string;
  load(): Promise<Data>;
  view(data: Data, page: Page): Child[];
  /** Whether the navigation links to the section. By default it does. */
  isOffered?(): boolean;
  /** Returns the poll interval. A section without one loads its data once. */
  pollMs?(data: Data | undefined): number | undefined;
  /** Reads the section's state from the URL. */
  open?(values: URLSearchParams): void;
  /** Returns the state to keep in the URL. */
  link?(): LinkValues;
  leave?(): void;
}
