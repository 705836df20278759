import type { Client } from '../../src/client/index.ts';
import type { Application } from './application.ts';
import type { Deployment } from './deployment.ts';
import type { Committed } from './tickets.ts';

export interface Site {
  readonly deployment: Deployment;
  readonly application: Application;
  /** The operator's client. */
  readonly db: Client;
  /** The size of the large table. */
  readonly rows: number;
  /** Reports the tickets of a database that contradict the outcomes. */
  check(db: Client, outcomes: ReadonlyMap<string, Committed>): Promise<void>;
}

export interface Procedure {
  readonly name: string;
  /** Its row in the manual's table. */
  readonly listedAs: string;
  /** Follows the manual, and throws unless that has the intended result. */
  run(site: Site): Promise<void>;
}
