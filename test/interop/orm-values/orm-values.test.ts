/**
 * Drizzle, Kysely and Prisma run on our adapters and on libSQL over generated tables, and save back what they read.
 * Results and stored bytes must be the same, except for the differences that the reference lists. The gate runs a
 * sample of the cases, and so does `SEED=7 npm run interop -- orm-values`.
 */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, before, test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { Node } from '../../../src/node/index.ts';
import {
  load,
  OLDEST_PRISMA,
  PRISMA,
  projectWith,
  runPrismaGenerate,
  type Libsql,
} from '../../support/builds/packages.ts';
import { fullTest, gateTestIf, IS_GATE } from '../../support/gate.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { generateTables, MAPPINGS, type Case, type Orm } from './cases.ts';
import { DIFFERENCES, explain } from './differences.ts';
import { describe, observe, THROWS, type Driver, type Observation, type Storage } from './observe.ts';

interface Installation {
  readonly orm: Orm;
  /** The ORM's directory in `clients/node_modules`. */
  readonly installed: string;
  /** A later version for libSQL, if the installed one's libSQL driver converts mismatched values differently. */
  readonly reference?: string;
  /** Recognizes a limitation of this version, which "Supported versions" in the reference lists. */
  readonly isLimitation?: (item: Case, ours: Observation) => boolean;
  readonly isInGate: boolean;
}

const isNonAsciiJsonBlob = ({ mapping }: Case, { stored }: Observation): boolean =>
  mapping === 'blobJson' && /^blob (?:..)*[89a-f].(?:..)*$/.test(stored);
const rejectsBlobAsBoolean = ({ mapping }: Case, { stored, read }: Observation): boolean =>
  mapping === 'Boolean' && stored.startsWith('blob ') && read === THROWS;

const INSTALLATIONS: readonly Installation[] = [
  { orm: 'Drizzle', installed: 'drizzle-orm-oldest', isLimitation: isNonAsciiJsonBlob, isInGate: false },
  { orm: 'Drizzle', installed: 'drizzle-orm', isInGate: true },
  { orm: 'Drizzle', installed: 'drizzle-orm-next-oldest', reference: 'drizzle-orm-next', isInGate: false },
  { orm: 'Drizzle', installed: 'drizzle-orm-next', isInGate: true },
  { orm: 'Kysely', installed: 'kysely-oldest', isInGate: false },
  { orm: 'Kysely', installed: 'kysely', isInGate: true },
  { orm: 'Prisma', installed: OLDEST_PRISMA, reference: PRISMA, isLimitation: rejectsBlobAsBoolean, isInGate: false },
  { orm: 'Prisma', installed: PRISMA, isInGate: true },
];

/** The full set of cases takes minutes. */
const IS_SAMPLE = IS_GATE || !USES_DEFAULT_SEEDS;
const MAX_REPORTED_CASES = 10;

let node: Node;
after(() => node.close());
const directory = temporaryDirectory({ after });
before(async () => {
  node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') });
});

const PROGRAMS = ['orm-values/drizzle.mjs', 'orm-values/kysely.mjs', 'orm-values/prisma.mjs'];
const PACKAGE_NAMES: Readonly<Record<Orm, string>> = { Drizzle: 'drizzle-orm', Kysely: 'kysely', Prisma: '@prisma' };
const CURRENT_PACKAGES = Object.fromEntries(['@libsql', ...Object.values(PACKAGE_NAMES)].map(name => [name, name]));
const sharedProject = projectWith({ after }, CURRENT_PACKAGES, PROGRAMS);

interface DriverModule {
  openAdapter(options: object): Promise<Driver>;
  openReference(options: object): Promise<Driver>;
}

/** A database, with the ORM on it for each value of the client's option `integers`. */
interface Side {
  readonly storage: Storage;
  readonly drivers: Readonly<Record<Case['integers'], Driver>>;
}

async function generatePrismaClient(t: TestContext, project: string, installed: string): Promise<void> {
  const models = Object.keys(MAPPINGS.Prisma).map(type => `model t_${type} {\n id Int @id\n v ${type}?\n}`);
  const generator = 'generator client {\n provider = "prisma-client-js"\n output = "orm-values/generated"\n}';
  const schema = path.join(project, 'schema.prisma');
  writeFileSync(schema, [generator, 'datasource db {\n provider = "sqlite"\n}', ...models].join('\n'));
  await runPrismaGenerate(t, project, installed);
}

async function loadDrivers(t: TestContext, orm: Orm, installed: string): Promise<DriverModule> {
  const program = `orm-values/${orm.toLowerCase()}.mjs`;
  const name = PACKAGE_NAMES[orm];
  const project =
    installed === name ? sharedProject : projectWith(t, { ...CURRENT_PACKAGES, [name]: installed }, PROGRAMS);
  if (orm === 'Prisma') await generatePrismaClient(t, project, installed);
  return (await import(pathToFileURL(path.join(project, program)).href)) as DriverModule;
}

async function startOurSide(t: TestContext, module: DriverModule, database: string): Promise<Side> {
  const client = await node.connect(database, { integers: 'bigint' });
  const open = (integers: string): Promise<Driver> =>
    module.openAdapter({ servers: [node.address], database, integers });
  const drivers = { number: await open('number'), bigint: await open('bigint') };
  t.after(async () => {
    for (const part of [drivers.number, drivers.bigint, client]) await part.close();
  });
  const storage: Storage = {
    isConcurrent: true,
    batch: statements => client.batch(statements),
    query: async sql => client.query(sql, [], { rows: 'array' }),
  };
  return { storage, drivers };
}

async function startReferenceSide(t: TestContext, module: DriverModule, database: string): Promise<Side> {
  const url = `file:${path.join(directory, database)}`;
  const client = (await load<Libsql>('@libsql/client')).createClient({ url, intMode: 'bigint' });
  await client.execute('PRAGMA journal_mode = WAL');
  const open = (intMode: string): Promise<Driver> => module.openReference({ url, intMode });
  const drivers = { number: await open('number'), bigint: await open('bigint') };
  t.after(async () => {
    for (const part of [drivers.number, drivers.bigint, client]) await part.close();
  });
  const storage: Storage = {
    isConcurrent: false,
    batch: statements => client.batch(statements, 'write'),
    query: async sql => (await client.execute(sql)).rows,
  };
  return { storage, drivers };
}

/** Returns the `intMode` of libSQL that corresponds to a case. Our Prisma adapter ignores the client's option. */
function referenceIntegers(orm: Orm, { integers }: Case, { stored }: Observation): Case['integers'] {
  if (orm !== 'Drizzle') return orm === 'Prisma' ? 'bigint' : integers;
  const [storageClass, content] = stored.split(' ');
  return storageClass === 'integer' && !Number.isSafeInteger(Number(content)) ? integers : 'number';
}

const subjectsSeen = new Set<string>();

/** Returns a report for each case with an unknown difference. */
async function compareTable(
  { orm, isLimitation }: Installation,
  ourSide: Side,
  referenceSide: Side,
  cases: readonly Case[],
  random: SeededRandom,
): Promise<string[]> {
  const ourSteps = cases.map(item => {
    const driver = ourSide.drivers[item.integers];
    // The result of a live query has a lower limit.
    return { item, driver, readMethod: item.isLarge === true ? 'select' : random.pick(driver.readMethods) };
  });
  const ours = await observe(ourSide.storage, ourSteps);
  const theirs = await observe(
    referenceSide.storage,
    ourSteps.map((step, i) => ({
      ...step,
      driver: referenceSide.drivers[referenceIntegers(orm, step.item, ours[i]!)],
    })),
  );
  return ourSteps.flatMap(({ item, readMethod }, i) => {
    const differences = explain(orm, item, ours[i]!, theirs[i]!);
    for (const { subject } of differences ?? []) subjectsSeen.add(subject);
    if (differences !== undefined || isLimitation?.(item, ours[i]!) === true) return [];
    const source = 'literal' in item.source ? item.source : { input: describe(item.source.input) };
    return [inspect({ ...item, source, readMethod, ours: ours[i], libSQL: theirs[i] }, { breakLength: 200 })];
  });
}

for (const installation of INSTALLATIONS) {
  const { orm, installed, reference, isInGate } = installation;
  gateTestIf(isInGate)(`${orm} reads and stores the same values as on libSQL, with ${installed}`, async t => {
    const module = await loadDrivers(t, orm, installed);
    const referenceModule = reference === undefined ? module : await loadDrivers(t, orm, reference);
    const database = `${installed.replaceAll(/[@/]/g, '')}.db`;
    const ourSide = await startOurSide(t, module, database);
    const referenceSide = await startReferenceSide(t, referenceModule, database);
    for (const seed of seeds(1)) {
      const random = new SeededRandom(seed);
      const tables = generateTables(orm, random, IS_SAMPLE);
      const reports: string[] = [];
      for (const cases of tables)
        reports.push(...(await compareTable(installation, ourSide, referenceSide, cases, random)));
      const summary = `SEED=${seed}: ${reports.length} of ${tables.flat().length} cases differ`;
      t.diagnostic(summary);
      assert.ok(reports.length === 0, [summary, ...reports.slice(0, MAX_REPORTED_CASES)].join('\n'));
    }
  });
}

const SUBJECTS = DIFFERENCES.map(({ subject }) => subject).sort();

if (USES_DEFAULT_SEEDS) {
  fullTest('each known difference occurs', () => assert.deepEqual([...subjectsSeen].sort(), SUBJECTS));
}

test('the reference lists exactly the known differences', () => {
  const page = readFileSync(path.join(ROOT, 'docs/reference/orm-adapters.md'), 'utf8');
  const [, section] = /^## Values\n([^]*?)^## /m.exec(page)!;
  const [_header, _rule, ...subjects] = [...section!.matchAll(/^\| (.*?) \|/gm)].map(([, subject]) => subject!);
  assert.deepEqual(subjects.sort(), SUBJECTS);
});
